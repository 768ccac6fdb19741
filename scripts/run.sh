# shellcheck shell=bash
# Sourced by ./dev: starts and stops a cluster, or the testbed.

testbed() { # builds, then becomes the testbed
    local profile
    profile=$(profile_among "$@")
    setup
    build_programs "$profile" --bin=testbed
    exec "$(target_folder)/$profile/testbed" "$@"
}

bench() {
    case "${1:-}" in
        history) testbed history bench "${@:2}" ;;
        page) exec python3 -B scripts/measurements.py "${@:2}" ;;
        files)
            setup
            build_programs release
            exec python3 testbed/transfer/bench.py "$(target_folder)/release" "${@:2}"
            ;;
        fleet)
            setup
            build_programs release
            python_package pytest "$pytest_version" || fail "pytest could not be installed (python3 with venv and pip)"
            exec env PATH="$root/.tools/pytest/bin:$PATH" PYTHONPATH="$root/testbed" \
                python3 -B -m fleet --programs "$(target_folder)/release" "${@:2}"
            ;;
        *) testbed bench "$@" ;;
    esac
}

# Says how long `up` will build. The processor times are those of a fast and a slow machine in docs/benchmarks.md.
announce_build() { # PROFILE
    local fast=6 slow=17 cores
    if [ -x "$(target_folder)/$1/recovery" ]; then
        say "building what has changed, which takes seconds if nothing has"
        return
    fi
    [ "$1" = debug ] || { fast=20 && slow=60; }
    [ ! -f .duckdb/bundled ] || { fast=$((fast + 25)) && slow=$((slow + 50)); }

    # The longest chain of crates that wait for each other leaves further cores idle.
    cores=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
    [ "$cores" -le 4 ] || cores=4
    say "the first build takes about $((fast / cores)) to $(((slow + cores - 1) / cores)) minutes on this machine; later starts take seconds"
}

up() {
    local profile argument arguments=() fresh=(--fresh) drill=(--drill)
    profile=$(profile_among --profile=debug "$@")
    while [ $# -gt 0 ]; do
        argument=$1
        shift
        case "$argument" in
            --profile) shift; continue ;;
            --profile=*) continue ;;
            --keep) fresh=(); continue ;;
            --no-recovery) drill=() ;;
            --observability) observability_tools ;;
        esac
        arguments+=("$argument")
    done

    setup
    announce_build "$profile"
    # shellcheck disable=SC2034 # read in build.sh
    quick_node=()
    build_programs "$profile"
    exec "$(target_folder)/$profile/holdfast" up --data .holdfast --workers 2 "${fresh[@]}" "${drill[@]}" "${arguments[@]}"
}

down() { # builds nothing if a program that can do it is there
    local program
    for program in "$(target_folder)"/{release,debug}/holdfast; do
        if "$program" down --help >/dev/null 2>&1; then exec "$program" down --data .holdfast "$@"; fi
    done
    testbed down "$@"
}
