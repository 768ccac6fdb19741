"""The events, in an order that lets most of them share one installation."""

from . import access, alerting, changes, everyday, failures, lifecycle
from .installations import Guide, ReleasedWithItsPrograms, Template
from .trial import FAILOVER_SECONDS, Event, Pages

EVENTS = [
    Event(access.first_install, is_first=True),
    Event(access.notes),
    Event(access.security),
    Event(access.status_anywhere),
    Event(access.helm_test),
    Event(everyday.helm_test_twice),
    Event(everyday.upgrade_unchanged),
    Event(everyday.newer_chart),
    Event(everyday.large_number),
    Event(everyday.restricted_namespace),
    Event(everyday.second_namespace),
    Event(everyday.longest_name),
    Event(changes.rollout),
    Event(changes.rollout_while_down, Pages.MAY),
    Event(everyday.restart_everything),
    Event(changes.fewer_workers),
    Event(changes.resize),
    Event(changes.kubectl_scale, Pages.MAY),
    Event(changes.machine_drained),
    Event(failures.leader_deleted),
    Event(failures.leader_frozen, pause_seconds=FAILOVER_SECONDS),
    Event(failures.volume_lost),
    Event(failures.log_damaged),
    Event(failures.database_damaged),
    Event(changes.image_mistyped, Pages.MAY),
    Event(changes.unschedulable, Pages.MAY),
    Event(failures.out_of_memory, Pages.MAY),
    Event(failures.machine_dies, Pages.MUST, FAILOVER_SECONDS),
    Event(access.service_broken, Pages.MAY, pause_seconds=None),
    Event(changes.scaled_to_zero, Pages.MUST, pause_seconds=None),
    Event(failures.all_pods_deleted, Pages.MAY, pause_seconds=None),
    Event(access.rotate_token_secret),
    Event(access.rotate_ca, is_on_request=True),
    Event(access.rotate_cluster_secret, is_on_request=True),
    Event(access.rotate_monitor_ca, is_on_request=True),
    Event(access.rotate_passwords, is_on_request=True),
    Event(lifecycle.backup_and_restore, Pages.MAY, pause_seconds=None),
    Event(lifecycle.reinstall, Pages.MAY, pause_seconds=None),
    # The load knows only the usual port.
    Event(everyday.other_port, pause_seconds=None),
    Event(everyday.larger_volumes),
    Event(alerting.alertmanager, pause_seconds=FAILOVER_SECONDS, is_last=True),
    Event(lifecycle.template, installation=Template, is_first=True, is_last=True),
    # Released programs page during a rollout if names are slow to follow.
    Event(lifecycle.upgrade, Pages.MAY, FAILOVER_SECONDS, ReleasedWithItsPrograms, is_last=True),
    Event(lifecycle.guide, pause_seconds=FAILOVER_SECONDS, installation=Guide, is_last=True),
]
