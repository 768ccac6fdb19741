"""Tests of the draws and of the judge's rules, on made-up evidence. They start no program of Holdfast."""

import math
import subprocess
import unittest
from dataclasses import asdict, replace
from signal import SIGKILL
from types import SimpleNamespace
from typing import Any, cast

from . import recordings
from .cluster import LARGE_POOL, Layout
from .draws import WORK, WORK_TURNS, Draw, Fault, draw
from .evidence import Evidence
from .faults import FAMILIES, KINDS, Harm
from .injectors import INJECTORS
from .judge import false_findings, incident_misses, is_settled, second_entries, telling_figures
from .misses import Failure, Miss
from .pages import pager_misses
from .score import figure_lines
from .shared_harm import may_warn_from, red_since, without_verdicts_since
from .strengths import Loudness, loudness, milder_misses
from .suite import Trigger, await_job, ci_variables
from .symptoms import symptom_misses
from .telling import duty_misses
from .trial import CHANGES, GRADED
from .users import Reading, Users
from .verdicts import GREEN, NO_VERDICT, RED, Run, silence_misses, truth_of_tries, wrong_verdicts

ERROR = "OSError: libledger.so: cannot open shared object file"


def runs_of(*codes: int | None) -> list[Run]:
    """Runs of good commits, which begin every 10 s and take 5 s. One without a code does not end."""
    return [
        Run(f"ci-{n}", 10 * n, {GREEN}, None if code is None else 10 * n + 5, code, commit=f"{n:07}" * 5)
        for n, code in enumerate(codes)
    ]


def incident(summary: str, **fields: object) -> dict[str, Any]:
    usual = {"id": "1", "cause": "any_name", "nodes": [], "severity": "warning", "evidence": [ERROR]}
    return {**usual, "summary": summary, **fields}


def trial_of(kind: str, scope: str, *shown: dict[str, Any]) -> Evidence:
    """A fault of 100 s, whose incidents are open from 30 s on."""
    readings = [Reading(at, "serving", "Serving", list(shown) if at >= 30 else [], []) for at in range(100)]
    users = cast(Users, SimpleNamespace(readings=readings, pages=[], alerts=[], held=[]))
    drawn = Draw(Layout(3, names=False, secure=False), [Fault(KINDS[kind], scope, ())])
    nodes = ["node-1", "node-2", "node-3"]
    return Evidence(drawn, nodes, users, patience_ended_at=100, watched_until=100, removed_at=100, doctor=ERROR)


def page(at: float, title: str = "shop is red since commit 0000001", **fields: object) -> dict[str, Any]:
    usual = {"at": at, "title": title, "status": "firing", "kind": "any_kind", "cause": "runs_failing", "sender": "a"}
    return incident(title, **usual | fields)


def red_main(*pages: dict[str, Any], kind: str = "main stays red") -> Evidence:
    """The second commit is the first red one, and the third red one is known at 35 s."""
    evidence = trial_of(kind, "cluster")
    evidence.runs = runs_of(GREEN, *[RED] * 9)
    evidence.users.pages += pages
    return evidence


def failures(misses: list[Miss]) -> list[Failure]:
    return [miss.failure for miss in misses]


def bad_image(*shown: dict[str, Any]) -> Evidence:
    return trial_of("image lacks a library", "two workers", *shown)


def misses_of(evidence: Evidence) -> str:
    misses = false_findings(evidence) + incident_misses(evidence) + symptom_misses(evidence)
    return "; ".join(miss.text for miss in misses)


class Draws(unittest.TestCase):
    def test_half_of_any_twenty_seeds_run_the_suite(self) -> None:
        for first in range(20):
            self.assertEqual(sum(draw(seed).layout.has_suite for seed in range(first, first + 20)), 10)

    def test_every_family_has_its_turn_and_every_kind_an_injector(self) -> None:
        self.assertEqual({draw(seed).family for seed in range(120)}, set(FAMILIES))
        self.assertEqual({*INJECTORS, *CHANGES, *GRADED}, set(KINDS))

    def test_the_seeds_that_other_tests_use_keep_their_trials(self) -> None:
        self.assertEqual(str(draw(28, "infrastructure")), "host frozen (leader) on 3 hosts, addresses")
        for kind, seed in recordings.SEEDS.items():
            self.assertEqual(draw(seed, kind).layout.hosts, 3)
            self.assertEqual(draw(seed, kind).layout.has_suite, draw(seed, kind).family == "runs")

    def test_the_seeds_of_known_failures_keep_their_faults(self) -> None:
        known = {
            842007: "disks throttled (all, syncs of up to 2500 ms) on 3 hosts, addresses, monitor_url",
            842025: "image lacks a library (two workers, for 6 tests) on 3 hosts, names, pytest",
            842035: "worker out of inodes (worker-3, intermittent) on 5 hosts, addresses, pytest",
        }
        self.assertEqual({seed: str(draw(seed)) for seed in known}, known)

    def test_the_families_that_concern_work_take_turns(self) -> None:
        self.assertEqual([draw(seed, WORK).family for seed in range(8)], [*WORK_TURNS] * 2)

    def test_some_faults_have_a_sequel_unless_their_kind_is_asked_for(self) -> None:
        followed = [seed for seed in range(120) if draw(seed).sequel]
        self.assertTrue(followed)
        for seed in followed:
            self.assertIsNone(draw(seed, draw(seed).kind.name).sequel)

    def test_shared_harm_always_needs_a_person_and_a_harmless_event_never_does(self) -> None:
        for drawn in map(draw, range(2000)):
            if drawn.kind.harm:
                self.assertTrue(drawn.needs_person(), drawn)
            if drawn.is_harmless:
                self.assertFalse(drawn.needs_person(), drawn)

    def test_a_weaker_trial_differs_only_in_strength(self) -> None:
        for seed in range(20):
            stronger = draw(seed, "disks throttled", 1)
            weaker = draw(seed, "disks throttled", 0)

            self.assertLess(weaker.faults[0].amount, stronger.faults[0].amount)
            self.assertEqual(weaker, Draw(stronger.layout, [replace(stronger.faults[0], strength=0)]))


class Verdicts(unittest.TestCase):
    def test_runs_that_keep_going_wrong_need_an_incident(self) -> None:
        for code in RED, NO_VERDICT, None:
            runs = runs_of(code, GREEN, code, code)
            self.assertTrue(silence_misses(runs, [], 0, 100))
            self.assertFalse(silence_misses(runs, list(range(40, 100)), 0, 100))

    def test_an_incident_that_has_closed_or_comes_late_does_not_count(self) -> None:
        self.assertTrue(silence_misses(runs_of(RED, RED, RED), [10, 60], 0, 100))

    def test_a_few_wrong_runs_or_very_recent_ones_need_no_incident(self) -> None:
        self.assertFalse(silence_misses(runs_of(RED, RED, GREEN, GREEN, GREEN, RED), [], 0, 100))
        self.assertFalse(silence_misses(runs_of(RED, RED, RED), [], 0, 30))

    def test_red_is_the_true_verdict_of_a_broken_commit(self) -> None:
        runs = [replace(run, truth={RED}) for run in runs_of(RED, RED, RED)]
        self.assertFalse(silence_misses(runs, [], 0, 100) + wrong_verdicts(runs, -math.inf))

    def test_nothing_excuses_a_wrong_green(self) -> None:
        self.assertTrue(wrong_verdicts([Run("ci-1", 0, {RED}, 5, GREEN)], math.inf))

    def test_a_repeated_failure_stays_red(self) -> None:
        self.assertEqual(truth_of_tries(["a"], []), {GREEN})
        self.assertEqual(truth_of_tries(["a"], ["a"]), {GREEN, RED})
        self.assertEqual(truth_of_tries(["a"], ["b"]), {RED})
        self.assertEqual(truth_of_tries(["a"], ["a", "a"]), {RED})


class Incidents(unittest.TestCase):
    def test_any_cause_will_do_with_the_right_place_and_error(self) -> None:
        for place in "worker-2 and runner-3", LARGE_POOL:
            self.assertEqual(misses_of(bad_image(incident(f"Tests fail on {place}"))), "")

    def test_the_place_is_neither_too_small_nor_too_large(self) -> None:
        self.assertIn("not named on all its workers", misses_of(bad_image(incident("worker-2"))))
        self.assertIn("worker-1 is blamed", misses_of(bad_image(incident("worker-1, worker-2, worker-3"))))
        self.assertIn("false incident", misses_of(bad_image(incident("Tests fail"))))

    def test_a_guess_in_the_advice_is_no_quote(self) -> None:
        guess = incident(LARGE_POOL, evidence=[], instruction="Check the disk, the network and libledger.")
        self.assertIn("does not mention", misses_of(bad_image(guess)))

    def test_a_worker_may_spoil_runs_only_until_it_is_named(self) -> None:
        evidence = bad_image(incident(LARGE_POOL))
        evidence.runs = runs_of(RED, RED, RED, GREEN, GREEN, GREEN)
        self.assertEqual(misses_of(evidence), "")

        evidence.runs[4].code = RED
        evidence.runs[5].calls_a_test_flaky = True
        self.assertRegex(misses_of(evidence), "is red .* ci-4; .* flaky .* ci-5")

    def test_only_a_worker_that_the_fault_hits_may_be_held(self) -> None:
        faulty = bad_image(incident(LARGE_POOL))
        faulty.users.held = [(50, "worker-1"), (50, "worker-2")]
        self.assertEqual(misses_of(faulty), "worker-1 is held")

        harmless = trial_of("red on one pool", "cluster")
        harmless.users.held = [(50, "worker-2")]
        self.assertEqual(misses_of(harmless), "worker-2 is held")

    def test_nothing_flickers_while_the_fault_lasts(self) -> None:
        evidence = bad_image(incident(LARGE_POOL))
        for at in 40, 50, 60, 70:
            evidence.users.readings[at] = Reading(at, "not_serving", "Not accepting tasks", [], [])
        evidence.users.pages.append({"id": "1", "status": "resolved", "at": 40})

        self.assertRegex(misses_of(evidence), "flips 8 times; .* closes 4 times .* all-clear")

    def test_a_note_that_disappears_is_no_all_clear(self) -> None:
        evidence = trial_of("worker MTU wrong", "worker-2")
        evidence.users.readings[50].notes.append(incident("worker-2", severity="info"))
        self.assertEqual(failures(symptom_misses(evidence)), [Failure.FLAPPING])

    def test_losing_all_workers_is_critical_and_not_the_tasks_fault(self) -> None:
        mild = incident("No worker fits", instruction="Cancel the tasks.")
        self.assertRegex(misses_of(trial_of("proxy pushed", "cluster", mild)), "'Cancel the'; nothing is critical")

    def test_a_stronger_fault_is_not_reported_more_mildly(self) -> None:
        silent = loudness(bad_image())
        warned = loudness(bad_image(incident(LARGE_POOL)))
        paged: Loudness = {"severity": "warning", "paged": "warning"}
        shown_as_critical: Loudness = {"severity": "critical", "paged": "warning"}
        paged_as_critical: Loudness = {"severity": "critical", "paged": "critical"}

        ascending = list(enumerate([silent, warned, paged, shown_as_critical, paged_as_critical]))
        for weaker_rank, weaker in ascending:
            for stronger_rank, stronger in ascending:
                self.assertEqual(bool(milder_misses(weaker, stronger)), stronger_rank < weaker_rank)

    def test_that_runs_suffer_is_a_second_entry_beside_the_cause(self) -> None:
        evidence = bad_image(incident(LARGE_POOL), incident("Tests fail", id="2", cause="runs_failing"))
        self.assertEqual(failures(false_findings(evidence)), [Failure.FALSE_STATEMENT])

        evidence.runs = runs_of(RED, RED, RED)
        self.assertEqual(failures(false_findings(evidence) + second_entries(evidence)), [Failure.REPEATED])

    def test_a_longer_trial_gives_no_more_time_for_naming(self) -> None:
        evidence = bad_image(incident(LARGE_POOL))
        evidence.patience_ended_at = 20
        self.assertEqual(failures(incident_misses(evidence)), [Failure.LATE])


class SharedHarm(unittest.TestCase):
    def test_main_is_red_from_its_third_red_commit_until_a_green_one(self) -> None:
        runs = runs_of(RED, GREEN, RED, NO_VERDICT, RED, RED, RED, GREEN)
        self.assertEqual([red_since(runs, at) for at in (50, 55, 70, 75)], [None, 55, 55, None])

    def test_three_runs_without_a_verdict_count_only_if_they_are_half_of_the_recent_ones(self) -> None:
        often = runs_of(NO_VERDICT, GREEN, NO_VERDICT, RED, NO_VERDICT, NO_VERDICT)
        seldom = runs_of(*[NO_VERDICT, GREEN, GREEN] * 3)

        self.assertEqual(without_verdicts_since(often, 0, 100), 45)
        self.assertIsNone(without_verdicts_since(seldom, 0, 100))

    def test_commits_that_the_next_one_mends_justify_no_warning(self) -> None:
        self.assertIsNone(may_warn_from(runs_of(*[RED, GREEN, GREEN] * 4), 0, 200))
        self.assertEqual(may_warn_from(runs_of(*[RED, GREEN] * 4), 0, 200), 45)


class Telling(unittest.TestCase):
    def test_a_red_main_branch_needs_a_warning(self) -> None:
        self.assertEqual(failures(duty_misses(red_main())), [Failure.UNTOLD])
        self.assertEqual(duty_misses(red_main(page(50))), [])
        self.assertEqual(telling_figures(red_main(page(50)))["told_after"], 15)

    def test_the_trial_lasts_two_minutes_from_the_condition(self) -> None:
        self.assertFalse(is_settled(red_main(), 154))
        self.assertTrue(is_settled(red_main(), 156))

        late = red_main(page(160))
        late.removed_at = 170
        self.assertEqual(failures(duty_misses(late)), [Failure.LATE])

    def test_the_warning_is_neither_early_nor_critical_and_fails_no_check(self) -> None:
        checked = red_main(page(50))
        checked.status_code = 1
        for evidence in red_main(page(20)), red_main(page(50, severity="critical")), checked:
            self.assertEqual(failures(duty_misses(evidence)), [Failure.NEEDLESS])

    def test_the_warning_has_the_first_red_commit_and_a_project_label(self) -> None:
        wrong_commit = red_main(page(50, "shop is red since commit 0000003"))
        self.assertEqual(failures(duty_misses(wrong_commit)), [Failure.OMISSION])

        evidence = red_main(page(50))
        evidence.users.alerts.append({"status": "firing", "at": 50})
        self.assertEqual(failures(duty_misses(evidence)), [Failure.OMISSION])
        evidence.users.alerts[0]["project"] = "shop"
        self.assertEqual(duty_misses(evidence), [])

    def test_a_harmless_event_pages_only_if_it_keeps_main_red(self) -> None:
        self.assertEqual(failures(duty_misses(red_main(kind="flaky test"))), [Failure.UNTOLD])

        for kind in "flaky test", "red side branch", "red commit mended":
            evidence = red_main(page(50), kind=kind)
            self.assertEqual(pager_misses(evidence) + duty_misses(evidence), [])

            evidence.runs = runs_of(GREEN, RED, GREEN, GREEN, RED, GREEN)
            self.assertEqual(failures(pager_misses(evidence) + duty_misses(evidence)), [Failure.NEEDLESS])

    def test_ci_without_any_verdict_is_critical_and_changes_the_headline(self) -> None:
        evidence = trial_of("database slow", "cluster")
        evidence.runs = runs_of(*[NO_VERDICT] * 9)
        evidence.users.pages.append(page(50))
        self.assertEqual(failures(duty_misses(evidence)), [Failure.TOO_MILD, Failure.FALSE_STATEMENT])

        evidence.users.pages.append(page(60, severity="critical"))
        evidence.users.readings[-1] = Reading(99, "serving", "Serving, but runs are affected", [], [])
        self.assertEqual(duty_misses(evidence), [])

    def test_runs_without_a_verdict_are_no_news_during_maintenance(self) -> None:
        evidence = trial_of("maintenance", "all")
        evidence.runs = runs_of(*[NO_VERDICT] * 9)
        self.assertEqual(duty_misses(evidence), [])

    def test_what_only_made_a_note_needs_a_person(self) -> None:
        for name in "jobs hung", "mirror down", "shell tasks fail":
            self.assertIs(KINDS[name].harm, Harm.SHELL_TASKS)
        for name in "jobs hung", "mirror down", "test hangs", "workers dead":
            self.assertIn(Failure.UNTOLD, failures(duty_misses(trial_of(name, "cluster"))))

    def test_the_last_page_must_not_end_while_a_person_is_needed(self) -> None:
        evidence = trial_of("workers dead", "cluster")
        evidence.users.pages += [page(20), page(30, id="2"), page(30, status="resolved")]
        self.assertEqual(duty_misses(evidence), [])

        evidence.users.pages.append(page(40, id="2", status="resolved"))
        self.assertEqual(failures(duty_misses(evidence)), [Failure.FALSE_ALL_CLEAR])


class Score(unittest.TestCase):
    def test_each_figure_counts_its_own_type_whatever_the_sentence_is(self) -> None:
        def finding(told_after: float | None, *types: Failure) -> dict[str, Any]:
            told = {"needs_person": True, "told_after": told_after, "told_after_fault": told_after}
            misses = [asdict(Miss(failure, "a lost write")) for failure in types]
            return {**told, "is_reported": told_after is not None, "misses": misses}

        silent = finding(None, Failure.UNTOLD)
        doubled = finding(10, Failure.REPEATED, Failure.REPEATED)
        late = finding(130, Failure.LATE, Failure.FALSE_ALL_CLEAR)
        lines = figure_lines([silent, doubled, late])

        self.assertIn("Told, of those that needed a person: 2 of 3, 1 within 120 s", lines)
        self.assertIn("One notification and one record, of the faults that had any: 1 of 2", lines)
        self.assertIn("False all-clears: 1", lines)
        self.assertIn("Lost writes: 0", lines)


class CiServer(unittest.TestCase):
    def test_only_variables_tell_a_pull_request_from_the_main_branch(self) -> None:
        (run,) = runs_of(GREEN)
        pushed = ci_variables(Trigger.PUSH, "main", "ann", run)
        proposed = ci_variables(Trigger.PULL_REQUEST, "ann/currencies", "ann", run)

        self.assertEqual((pushed["CI"], pushed["GITHUB_REF_NAME"], pushed["GITHUB_SHA"]), ("true", "main", run.commit))
        self.assertEqual((proposed["GITHUB_HEAD_REF"], proposed["GITHUB_BASE_REF"]), ("ann/currencies", "main"))
        self.assertEqual(ci_variables(Trigger.PERSON, "main", "ann", run), {})

    def test_a_job_has_an_exit_code_unless_it_reaches_the_time_limit(self) -> None:
        red = subprocess.Popen(["false"], start_new_session=True)
        endless = subprocess.Popen(["sleep", "600"], start_new_session=True)

        self.assertEqual(await_job(red, None, SIGKILL), RED)
        self.assertIsNone(await_job(endless, 0, SIGKILL))
