# shellcheck shell=bash
# Sourced by ./dev: the steps of `./dev test`, and their table. test-parts.sh says which steps run.

# Every kustomization renders, and what it renders fits the schemas of Kubernetes. So does the chart, if Helm is here.
kubernetes_manifests() {
    local overlay rendered file
    rendered=$(mktemp -d)
    for overlay in deploy/kubernetes/*/; do
        overlay=$(basename "$overlay")
        PATH="$PATH:$root/.tools/kubernetes/bin" kubectl kustomize "deploy/kubernetes/$overlay" >"$rendered/$overlay.yaml" || return
    done
    if helm_program; then scripts/kubernetes.sh example >"$rendered/chart.yaml" || return; fi

    for file in "$rendered"/*.yaml; do
        .tools/kubernetes-validate/bin/kubernetes-validate --strict "$file" >"$rendered/log" 2>&1 \
            || { grep -v '^INFO' "$rendered/log"; return 1; }
        say "$(basename "$file" .yaml): $(grep -c '^INFO' "$rendered/log") resources are valid"
    done
    rm -rf "$rendered"
}

browser_tests() { # [FILE...]
    local also_to_file=(--test-reporter-destination=stdout --test-reporter=spec --test-reporter-destination="$scratch/browser.log")
    npm_packages web/tests && (cd web/tests && timeout --foreground -k 10 1500 npm test --silent -- "${also_to_file[@]}" "$@")
}

# The dashboards against Grafana's own types. Also installs what the test of their display needs.
dashboard_types() {
    npm_packages testbed/dashboard-schema && (cd testbed/dashboard-schema && npm test --silent)
}

step_in_browser() { # NAME [FILE...]
    local lacking='' name=$1
    command -v npm >/dev/null || lacking="npm and node are missing"
    [ -n "$lacking" ] || chromium_program || lacking="Chromium is missing (Debian package chromium)"
    [ -n "$lacking" ] || nginx_program || lacking="nginx is missing (Debian package nginx)"
    [ -n "$lacking" ] || command -v openssl >/dev/null || lacking="openssl is missing (Debian package openssl)"
    [ -n "$lacking" ] || { prometheus_server && alertmanager; } \
        || lacking="prometheus or alertmanager is missing (Debian packages prometheus, prometheus-alertmanager)"
    if [ -z "$lacking" ]; then
        step "$name" browser_tests "${@:2}"
    else
        skipped "$name" "$lacking"
    fi
}

# Requests that schemathesis generates from the API document.
step_on_api() { # NAME [ARGUMENTS...]
    if python_package schemathesis "$schemathesis_version"; then
        step "$1" python3 testbed/openapi/run.py "$(target_folder)/debug/coordinator" .tools/schemathesis/bin/schemathesis "${@:2}"
    else
        skipped "$1" "schemathesis $schemathesis_version could not be installed (python3 with venv and pip)"
    fi
}

# One trial on separate hosts, with a fault that needs no firewall. A machine may forbid namespaces, also in CI.
step_on_hosts() {
    local name="a fault on real hosts" lacking
    if lacking=$(hosts --check 2>&1); then
        step "$name" hosts --programs "$(target_folder)/debug" --only infrastructure --seed 28 --history 2000
    else
        row skipped "$name" "$lacking"
    fi
}

# A protected site, and a wrong key, file and unit on it.
step_on_site() {
    local name="set-up mistakes" lacking
    if lacking=$(site --check 2>&1); then
        step "$name" site --programs "$(target_folder)/debug" --jobs 1 node:unit:disabled \
            daemon:nodes.2.data_dir:misspelled node:jwt.secret:unreadable
    else
        row skipped "$name" "$lacking"
    fi
}

# The table is a file, so that steps in the background can add to it.
row() { # RESULT NAME NOTE
    printf '%-8s %-22s %s\n' "$1" "$2" "$3" >>"$table"
}

rows_with() { grep -c "^$1 " "$table" || true; }

step() { # NAME COMMAND...
    local name=$1 began=$SECONDS
    shift
    # A command can name over a hundred tests, so only its beginning is shown.
    local shown
    shown=$(printf '%.200s' "$*")
    printf '\n=== %s: %s\n' "$name" "$shown"
    if "$@"; then
        row passed "$name" "$((SECONDS - began)) s"
    else
        row FAILED "$name" "$((SECONDS - began)) s: $shown"
    fi
}

skipped() { # NAME WHY
    row skipped "$1" "$2"
    [ "${CI:-}" != true ] || row FAILED "$1" "skipped, and CI=true allows no skip"
}

# One row for each reason that made Rust tests skip their checks (testbed/src/skip.rs).
rows_for_skipped_tests() {
    [ -s "$TESTBED_SKIPS" ] || return 0
    local count why
    sort -u "$TESTBED_SKIPS" | cut -f 2 | sort | uniq -c | while read -r count why; do
        row skipped "$count of the tests" "$why"
    done
    say "the skipped tests are listed in $TESTBED_SKIPS"
}

step_with() { # TOOL DEBIAN-PACKAGE NAME COMMAND...
    local program=$1 package=$2 name=$3
    shift 3
    if tool "$program" "$package"; then
        step "$name" "$@"
    else
        skipped "$name" "$program is missing (Debian package $package)"
    fi
}

document() { RUSTDOCFLAGS="-D warnings" cargo_debug doc --no-deps; }

# The advisories are left out, because they need a database from the internet.
check_licences() { PATH="$PATH:$root/.tools/cargo-deny/bin" cargo deny --locked check --hide-inclusion-graph licenses bans sources; }

# Warnings are no errors to the compiler, because `./dev up` shares this build and must work with any later Rust.
build_and_lint() {
    clippy-driver --version >/dev/null || { say "clippy is missing: rustup component add clippy"; return 1; }
    cargo_debug build --all-targets || return
    # Cargo repeats the warnings of what it has compiled before.
    cargo_debug build --all-targets --message-format=json >"$scratch/messages" 2>/dev/null || return
    grep -q '"level":"warning"' "$scratch/messages" || return 0
    # Every release of Rust brings new lints.
    local tested
    tested=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    if [ "${CI:-}" = true ] || [[ $(rustc --version) == "rustc $tested."* ]]; then
        say "fix the warnings above"
        return 1
    fi
    say "the warnings above fail the tests only in CI and with Rust $tested"
}

# A tool that can't be fetched is no error here. The step or the test that needs it reports that it is missing.
fetch_test_tools() {
    prometheus_server || true
    alertmanager || true
    helm_program || true
    tool victoria-metrics victoria-metrics || true
    python_package "${otlp_packages[@]}" || true
    python_package pytest "$pytest_version" || true
    python_package "${pytest_plugins[@]}" || true
    python_package schemathesis "$schemathesis_version" || true
    if command -v npm >/dev/null; then
        npm_packages web/tests || true
        chromium_program || true
        nginx_program || true
    fi
}

# The steps that need nothing compiled and have no deadlines.
check_files() {
    if python_package "${pytest_plugins[@]}"; then
        step "Python lints" .tools/pytest-xdist/bin/ruff check --no-cache scripts holdfast/runners/python testbed/tests/{it,compatibility,site} testbed/{fleet,hosts,kubernetes,samples,transfer} testbed/otlp/every_protocol.py
        step "Python types" .tools/pytest-xdist/bin/mypy --strict --cache-dir "$(target_folder)/mypy" scripts holdfast/runners/python testbed/{fleet,hosts,kubernetes,transfer} testbed/samples/*.py
        step "the judge's rules" env PYTHONPATH=testbed python3 -B -m unittest hosts.test_judge
    else
        skipped "pytest plugins" "pytest-xdist and the other plugins could not be installed (python3 with venv and pip)"
    fi
    if command -v npm >/dev/null; then step "dashboard types" dashboard_types
    else skipped "dashboard types" "npm and node are missing"; fi
    step_with promtool prometheus "alert rules" promtool check rules alerts/rules/*.yml
    step_with promtool prometheus "alert rule tests" env GOGC=400 nice -n 19 promtool test rules alerts/tests/*.yml
    step_with promtool prometheus "scrape configs" promtool check config --syntax-only deploy/{,compose/,kubernetes/}prometheus.yml
    step_with amtool prometheus-alertmanager "alert routes" alerts/test-routes.sh
    step_with shellcheck shellcheck "shell scripts" shellcheck -x --check-sourced dev .ci/run alerts/test-routes.sh deploy/as-holdfast deploy/debian/{postinst,prerm,postrm} \
        scripts/{compile,kubernetes,require-duckdb}.sh testbed/kubernetes/lab.sh testbed/src/bench/suites.sh
    # Debian has no package of Helm, so even CI may lack it.
    if helm_program; then step "Helm chart" scripts/kubernetes.sh check
    else row skipped "Helm chart" "helm is missing, and micromamba could not fetch it"; fi
}

# Runs steps beside what follows. The job has its own process group, so that it ends with ./dev.
start_beside() { # COMMAND...
    set -m
    "$@" </dev/null >"$scratch/beside.log" 2>&1 &
    beside=$!
    set +m
}

finish_beside() { # NAME
    local status=0
    printf '\n=== waiting for %s\n' "$1"
    wait "$beside" || status=$?
    beside=''
    cat "$scratch/beside.log"
    [ "$status" -eq 0 ] || row FAILED "$1" "ended early with status $status"
}

clean_up_tests() {
    [ -z "$beside" ] || kill -- "-$beside" 2>/dev/null || true
    rm -rf "$scratch"
}

# What a developer has set for a real cluster, a terminal or a proxy must not reach the programs under test.
isolate_tests() {
    local name
    for name in $(compgen -e); do
        case "$name" in
            HOLDFAST_SEED | HOLDFAST_SEEDS | HOLDFAST_FROM_SEED | HOLDFAST_MUTATIONS | HOLDFAST_REWRITE_GOLDEN) ;;
            HOLDFAST_SHOTS | HOLDFAST_EVERY_LOOK | HOLDFAST_BIN_DIR | HOLDFAST_RELEASED_PROGRAMS) ;;
            HOLDFAST_* | OTEL_* | PYTEST_* | TRACEPARENT | RUST_LOG | NO_COLOR | FORCE_COLOR | CLICOLOR*) unset "$name" ;;
        esac
    done
    export HOLDFAST_PROFILE=none
    # Otherwise pytest would compile its plugins anew at each of its many starts.
    unset PYTHONDONTWRITEBYTECODE
    # Downloads still go through the proxy.
    no_proxy="127.0.0.1,localhost,::1,${no_proxy:-${NO_PROXY:-}}"
    no_proxy=${no_proxy%,}
    export no_proxy NO_PROXY=$no_proxy
    # LD_PRELOAD can't name a path with a space, and the path of a socket must be short.
    [[ ${TMPDIR:-/tmp} =~ ^[A-Za-z0-9/._-]{1,60}$ ]] || export TMPDIR=/tmp
}

# The folder for the times of the Rust tests and for the list of those that were skipped.
prepare_reports() {
    mkdir -p "$(target_folder)/test-reports"
    # The path is absolute, because each package's tests run in that package's folder.
    reports=$(cd "$(target_folder)/test-reports" && pwd)
    new_reports=()
    export TESTBED_SKIPS=$reports/skipped.txt
    rm -f "$TESTBED_SKIPS"
}

# Runs the Rust tests that FILTERS select: parts of a test's path, and `--skip` with such a part.
rust_tests() { # REPORT-NAME NEXTEST-PROFILE FILTERS...
    if ! cargo nextest --version >/dev/null 2>&1; then
        cargo_debug test --no-fail-fast --lib --bins --tests -- "${@:3}"
        return
    fi

    # Nextest writes there whatever CARGO_TARGET_DIR says.
    local written=target/nextest/$2/junit.xml status=0
    rm -f "$written" "$reports/$1.xml"
    cargo_debug nextest --no-fail-fast --profile "$2" -- "${@:3}" || status=$?
    [ ! -f "$written" ] || { cp "$written" "$reports/$1.xml" && new_reports+=("$reports/$1.xml"); }
    return "$status"
}

print_test_times() {
    [ ${#new_reports[@]} -gt 0 ] || return 0
    python3 scripts/test_times.py "${new_reports[@]}" || true
    printf '\n'
    printf 'the time of every test is in %s\n' "${new_reports[@]}"
}

run_tests() {
    local parts part
    case "$#:${1:-}" in
        0:) parts=(quick) ;;
        1:--all) parts=("${all_parts[@]}") ;;
        2:--part)
            grep -qxF -- "$2" <(printf '%s\n' "${all_parts[@]}") || fail "no such part: $2; the parts are: ${all_parts[*]}"
            parts=("$2")
            ;;
        *) fail "test takes --all, --part NAME or nothing; for one test use: cargo nextest run -p PACKAGE NAME" ;;
    esac

    isolate_tests
    setup
    # The tests then neither build a program nor check its age (testbed/src/binaries.rs).
    export TESTBED_PROGRAMS_BUILT=1
    export PATH="$root/.tools/usr/bin:$PATH"
    if ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1 && command -v rustup >/dev/null; then
        rustup component add rustfmt clippy
    fi

    scratch=$(mktemp -d)
    table=$scratch/table
    export PYTHONPYCACHEPREFIX=$scratch/bytecode
    beside=''
    containers_are_prepared=''
    trap clean_up_tests EXIT
    # Most tests wait for a cluster much of the time.
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(getconf _NPROCESSORS_ONLN) + 2))}

    start_beside fetch_test_tools
    # Also the programs that the tests with real processes run.
    step "build and lint" build_and_lint
    finish_beside "test tools"
    prepare_reports
    for part in "${parts[@]}"; do run_part "$part"; done

    print_test_times
    # The first failure in the browser is thousands of lines up by now.
    [ ! -f "$scratch/browser.log" ] || grep -m 1 -A 15 '✖' "$scratch/browser.log" || true
    rows_for_skipped_tests
    printf '\n%s\n\n' "$(cat "$table")"
    say "steps: $(rows_with passed) passed, $(rows_with FAILED) failed, $(rows_with skipped) skipped"
    [ "$(rows_with FAILED)" -eq 0 ]
}
