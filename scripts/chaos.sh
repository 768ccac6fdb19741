# shellcheck shell=bash
# Sourced by ./dev: the commands of `./dev chaos`.

chaos() {
    case "${1:-}" in
        simulate) shift; simulate "$@" ;;
        rules) shift; rules "$@" ;;
        hosts)
            shift
            build
            python_package pytest "$pytest_version" || fail "pytest could not be installed; it needs python3 with venv and pip"
            hosts --programs "$(target_folder)/release" "$@"
            ;;
        site) shift; build; observability_tools; site --programs "$(target_folder)/release" "$@" ;;
        kubernetes)
            shift
            case " $* " in
                *' --programs'* | *' --list '* | *' --down '* | *' --uninstall '* | *' --help '*) ;;
                *) build ;;
            esac
            observability_tools
            kubernetes_lab --programs "$(target_folder)/release" "$@"
            ;;
        record) shift; build; hosts --programs "$(target_folder)/release" --record "$@" ;;
        crash | histories | detect | matrix | incidents | calm)
            local profile arguments=()
            profile=$(profile_among "$@")
            setup
            if [ "$1" = histories ] || [ "$1" = matrix ] || [ "$1" = detect ]; then :
            elif [ "$1" != crash ]; then observability_tools
            else build_failpoints "$profile"; fi
            while [ $# -gt 0 ]; do # the testbed itself has no --profile here
                case "$1" in
                    --profile) shift ;;
                    --profile=*) ;;
                    *) arguments+=("$1") ;;
                esac
                shift
            done
            build_programs "$profile" --bin=testbed
            exec "$(target_folder)/$profile/testbed" chaos "${arguments[@]}"
            ;;
        *) testbed chaos "$@" ;;
    esac
}

hosts() { PYTHONPATH=$root/testbed python3 -B -m hosts "$@"; }
site() { PYTHONPATH=$root/testbed python3 -B -m hosts.site "$@"; }
kubernetes_lab() { PYTHONPATH=$root/testbed python3 -B -m kubernetes "$@"; }

# The simulation needs no programs: it is a test, run with more seeds.
simulate() {
    local seeds=10000 seed='' from=1
    while [ $# -gt 0 ]; do
        case "$1" in
            --seeds) seeds=${2:-}; shift ;;
            --seeds=*) seeds=${1#*=} ;;
            --from) from=${2:-}; shift ;;
            --from=*) from=${1#*=} ;;
            --seed) seed=${2:-}; shift ;;
            --seed=*) seed=${1#*=} ;;
            *) fail "chaos simulate takes --seeds N, --from N and --seed N, not: $1" ;;
        esac
        shift
    done
    case "$seeds$from$seed" in *[!0-9]* | '') fail "--seeds, --from and --seed want numbers" ;; esac
    export HOLDFAST_SEEDS=$seeds HOLDFAST_FROM_SEED=$from
    if [ -n "$seed" ]; then export HOLDFAST_SEED=$seed; else export HOLDFAST_MUTATIONS=1; fi
    cargo test --locked --release -p simulation --test consensus -- --exact --nocapture \
        safety_and_progress_hold_in_every_seed
}

# The attempts of the recovery daemon's own tests, and those of simulated clusters that daemons look after.
rules() {
    local seeds=100 seed='' tried
    while [ $# -gt 0 ]; do
        case "$1" in
            --seeds) seeds=${2:-}; shift ;;
            --seeds=*) seeds=${1#*=} ;;
            --seed) seed=${2:-}; shift ;;
            --seed=*) seed=${1#*=} ;;
            *) fail "chaos rules takes --seeds N and --seed N, not: $1" ;;
        esac
        shift
    done
    case "$seeds$seed" in *[!0-9]* | '') fail "--seeds and --seed want numbers" ;; esac
    export HOLDFAST_SEEDS=$seeds
    local run=(cargo test --locked --release -p simulation --test rules -- --exact --nocapture
        no_rule_is_broken_and_every_fault_is_repaired_or_known_to_an_operator)
    if [ -n "$seed" ]; then HOLDFAST_SEED=$seed "${run[@]}"; return; fi
    tried=$(mktemp)
    HOLDFAST_RULES=$tried cargo test --locked -p recovery --test it -- rule_
    HOLDFAST_RULES=$tried "${run[@]}"
    rm -f "$tried"
}
