# shellcheck shell=bash
# Sourced by ./dev: the parts of `./dev test --all`. Each part can run alone, and should take at most 45 minutes.

# The parts that run the slow Rust tests: a name, and then patterns of which a test's path must contain one.
#
# A test belongs to the first part that matches it, and the last part matches every slow test. So each slow test is in
# exactly one part. Every pattern contains `slow::`, which keeps the quick tests out.
slow_parts=(
    "pager pager::slow::"
    "alerts drills::slow:: incidents::slow:: observability::slow:: slo::slow:: stacks::slow::"
    "repairs availability::slow:: damage::slow:: disk::slow:: work::slow:: repairs::slow:: unseen::slow::"
    "runs differential::slow:: sessions::slow:: suites::slow:: traces::slow:: tail_sampling::slow::"
    "deployments compose::slow:: package::slow:: systemd::slow:: slow::first_apply:: slow::first_run::"
    "sites slow::bad_input:: slow::changes:: slow::lost_nodes::"
    "upgrades upgrade::slow:: with_history::slow:: slow::upgrade::"
    "life slow::life::"
    "rest slow::"
)
all_parts=(quick thorough interfaces kubernetes "${slow_parts[@]%% *}")

# The tests of the part `thorough`. The part `quick` runs all the others that are not slow.
mapfile -t thorough_rust_tests < <(grep -v -e '^#' -e '^$' .config/thorough-tests.txt)
thorough_browser_files=(actions.test.js buttons.test.js proxy.test.js)

run_part() { # NAME
    case "$1" in
        quick) quick_part ;;
        thorough) thorough_part ;;
        interfaces) interfaces_part ;;
        kubernetes) kubernetes_part ;;
        deployments | sites | upgrades) prepare_containers; slow_part "$1" ;;
        life) life_part ;;
        *) slow_part "$1" ;;
    esac
}

is_thorough_browser_file() { # FILE
    local thorough_file
    for thorough_file in "${thorough_browser_files[@]}"; do
        if [ "$thorough_file" = "$1" ]; then return 0; fi
    done
    return 1
}

# A short case of everything. Plain `./dev test` runs this part.
quick_part() {
    local path file test browser_files=() skips=(--skip slow::)
    for path in web/tests/*.test.js; do
        file=${path##*/}
        is_thorough_browser_file "$file" || browser_files+=("$file")
    done
    for test in "${thorough_rust_tests[@]}"; do skips+=(--skip "$test"); done

    step format cargo fmt --all --check

    # The pages must show a calm cluster, and beside the other tests a slow machine has elections.
    start_beside check_files
    step_in_browser "browser tests" "${browser_files[@]}"
    finish_beside "file checks"

    step tests rust_tests quick default "${skips[@]}"

    start_beside step_on_site
    step_on_api "API document"
    finish_beside "set-up mistakes"
}

# The longer cases of what the quick part tests. CI runs this part too.
thorough_part() {
    step_in_browser "thorough: browser" "${thorough_browser_files[@]}"
    step "thorough: tests" rust_tests thorough default "${thorough_rust_tests[@]}" --skip slow::
    step "thorough: list" every_listed_test_ran
    step_on_hosts
    step documentation document
    # Debian has no package of cargo-deny, so even CI may lack it.
    if deny_program; then step licences check_licences
    else row skipped licences "cargo-deny is missing, and micromamba could not fetch it"; fi
}

# Fails if .config/thorough-tests.txt names a test that was renamed or deleted.
every_listed_test_ran() {
    local test status=0
    # Only nextest writes a report.
    [ -f "$reports/thorough.xml" ] || return 0
    for test in "${thorough_rust_tests[@]}"; do
        if ! grep -qF "name=\"$test\"" "$reports/thorough.xml"; then
            say ".config/thorough-tests.txt names $test, but no such test ran. Correct or delete that line."
            status=1
        fi
    done
    return "$status"
}

# The slow steps that are not Rust tests.
interfaces_part() {
    HOLDFAST_EVERY_LOOK=1 step_in_browser "browser, every look"
    step_on_api "API document, longer" --seconds 300
    if kustomizer && python_package kubernetes-validate "$kubernetes_validate_version"; then
        step "Kubernetes manifests" kubernetes_manifests
    else
        skipped "Kubernetes manifests" "kubectl 1.27 or newer, or kubernetes-validate $kubernetes_validate_version, is missing"
    fi
}

# Everyday events on a real Kubernetes. Few machines can run it, so a skip is no failure.
kubernetes_part() {
    local name="events on Kubernetes" lacking
    if lacking=$(kubernetes_lab --check 2>&1); then
        # The events' limits for pauses are meant for optimized programs.
        step "release build" build_programs release
        step "$name" kubernetes_lab --programs "$(target_folder)/release" --keep "$reports/kubernetes"
    else
        row skipped "$name" "$lacking"
    fi
}

# Debug builds of five nodes and their daemons can saturate two cores, and the outage that follows fails the test.
life_part() {
    if container_tools; then
        step "optimized package" package_optimized_programs
        slow_part life
    else
        row skipped "slow: life" "it needs root and the Debian packages ${container_packages[*]}"
    fi
}

# Unlike `./dev release`, this shares its build with `./dev build`, and makes only the Debian package.
package_optimized_programs() {
    # The debug package goes first, so that a failed build can't leave it to the test. A later part has to make it again.
    rm -rf release
    containers_are_prepared=''

    setup --prebuilt
    build_programs release || return

    choose_architecture "$(uname -m)"
    make_debian_package "$(target_folder)/release" --profile release --fast
}

slow_part() { # NAME
    local part words pattern of_earlier_parts=()
    for part in "${slow_parts[@]}"; do
        read -ra words <<<"$part"
        [ "${words[0]}" != "$1" ] || break
        for pattern in "${words[@]:1}"; do of_earlier_parts+=(--skip "$pattern"); done
    done
    step "slow: $1" rust_tests "$1" all "${words[@]:1}" "${of_earlier_parts[@]}"
}

# Installs Podman, and builds the package that the tests install in containers. One run does that only once.
prepare_containers() {
    [ -z "$containers_are_prepared" ] || return 0
    containers_are_prepared=yes
    container_tools || row skipped "real containers" "they need root and the Debian packages ${container_packages[*]}"
    step "quick release" release --profile debug
}
