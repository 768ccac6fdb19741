# shellcheck shell=bash
# Sourced by ./dev: finds the programs that tests need, or fetches them into .tools.

# apt-get without root. If the system's package lists are missing or outdated, it keeps its own in .tools.
apt_get() {
    local own=(-o "Dir::State::Lists=$root/.tools/apt/lists" -o "Dir::Cache=$root/.tools/apt/cache")
    if [ ! -d "$root/.tools/apt" ]; then apt-get "$@" && return; else apt-get "${own[@]}" "$@" && return; fi
    mkdir -p "$root"/.tools/apt/{lists,cache/archives}/partial
    apt-get "${own[@]}" update -q >&2 || true
    apt-get "${own[@]}" "$@"
}

# Finds a program, or takes it out of its Debian package into .tools: nothing is installed on the
# system and no service is started. Needs no root.
tool() { # NAME DEBIAN-PACKAGE
    command -v "$1" >/dev/null && return
    [ -x ".tools/usr/bin/$1" ] && return
    command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 1
    say "fetching $1 (Debian package $2) into .tools"
    mkdir -p .tools/incoming
    if (cd .tools/incoming && apt_get download -q "$2" >apt.log 2>&1 && dpkg-deb -x "$2"_*.deb ..); then
        rm -rf .tools/incoming
    else
        tail -n 2 .tools/incoming/apt.log
        rm -rf .tools/incoming
        return 1
    fi
}

# Podman and what it needs. These are the only packages that the tests install on the system.
container_packages=(iproute2 podman podman-compose runc netavark aardvark-dns iptables catatonit debootstrap)
container_tools() {
    [ "$(id -u)" = 0 ] && command -v dpkg apt-get >/dev/null || return 1
    dpkg -s "${container_packages[@]}" >/dev/null 2>&1 && return
    say "installing the Debian packages ${container_packages[*]}"
    DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${container_packages[@]}"
}

# A package of PyPI, in a Python environment of its own in .tools.
python_package() { # NAME VERSION [MORE-REQUIREMENTS...]
    local folder=.tools/$1
    [ "$(cat "$folder/version" 2>/dev/null)" != "${*:2}" ] || return 0
    command -v python3 >/dev/null || return 1
    say "fetching $1 $2 into $folder"
    rm -rf "$folder"
    mkdir -p .tools
    local pip=("$folder/bin/pip")
    if ! python3 -m venv "$folder" >/dev/null 2>&1; then
        # Debian's python3 can make an environment, but has no pip to put into it.
        python3 -m venv --without-pip "$folder" || return 1
        pip=("$folder/bin/python" "$(pip_wheel)/pip") || return 1
    fi
    "${pip[@]}" install -q --no-compile --disable-pip-version-check "$1==$2" "${@:3}" >"$folder/pip.log" 2>&1 \
        || { tail -n 2 "$folder/pip.log"; return 1; }
    printf '%s\n' "${*:2}" >"$folder/version"
}

kubernetes_validate_version=1.37.0
schemathesis_version=4.32.5
pytest_version=8.4.2
# A second environment: a newer pytest with the plugins that projects have, and the linters of our own plugin.
pytest_plugins=(pytest-xdist 3.9.0 pytest==9.2.0 pytest-cov==7.1.0 pytest-html==4.2.0 pytest-rerunfailures==16.7
    pytest-dependency==0.6.1 syrupy==7.0.4 freezegun==1.5.5 allure-pytest==2.16.2 ruff==0.17.8 mypy==2.5.0)
# What the tests' OTLP receivers decode with.
otlp_packages=(opentelemetry-proto 1.45.2 grpcio==1.86.1)

# A kubectl that knows today's kustomizations: the system's, or conda-forge's where micromamba is here.
kustomizer() {
    command -v kubectl >/dev/null || [ -x .tools/kubernetes/bin/kubectl ] && return
    command -v micromamba >/dev/null || return 1
    say "fetching kubectl from conda-forge into .tools"
    micromamba create -y -q -p .tools/kubernetes -c conda-forge kubernetes-client
}

# Helm: the system's, or conda-forge's where micromamba is here.
helm_program() {
    command -v helm >/dev/null || [ -x .tools/helm/bin/helm ] && return
    command -v micromamba >/dev/null || return 1
    say "fetching helm from conda-forge into .tools"
    micromamba create -y -q -p "$root/.tools/helm" -c conda-forge kubernetes-helm
}

# cargo-deny: the system's, or conda-forge's where micromamba is here.
deny_program() {
    command -v cargo-deny >/dev/null || [ -x .tools/cargo-deny/bin/cargo-deny ] && return
    command -v micromamba >/dev/null || return 1
    say "fetching cargo-deny from conda-forge into .tools"
    micromamba create -y -q -p "$root/.tools/cargo-deny" -c conda-forge cargo-deny
}

pip_wheel() { # prints where pip's wheel of Debian's package lies
    mkdir -p .tools/incoming
    (cd .tools/incoming && apt_get download -q python3-pip-whl >apt.log 2>&1 && dpkg-deb -x python3-pip-whl_*.deb ..) || true
    rm -rf .tools/incoming
    compgen -G "$root/.tools/usr/share/python-wheels/pip-*.whl"
}

# The npm packages of a folder, as its package-lock.json has them.
npm_packages() { # FOLDER
    local installed=$1/node_modules/.installed-lock.json
    cmp -s "$1/package-lock.json" "$installed" && return
    (cd "$1" && npm ci --silent --no-audit --no-fund) && cp "$1/package-lock.json" "$installed"
}

# Chromium for the browser tests: the system's, or Debian's out of its packages, with the libraries
# that this machine lacks, into .tools.
chromium_program() {
    local found
    for found in chromium chromium-browser google-chrome; do
        # The wrapper that an earlier run unpacked into .tools works only when it is installed.
        if type -P "$found" >/dev/null && [[ $(type -P "$found") != "$root"/.tools/* ]]; then
            CHROMIUM=$(type -P "$found")
            export CHROMIUM
            return
        fi
    done
    if [ ! -x .tools/usr/lib/chromium/chromium ]; then
        command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 1
        local packages deb
        # What an installation would bring: the package and what it needs and is not here.
        packages=$(apt_get -s install --no-install-recommends chromium fonts-dejavu-core 2>/dev/null \
            | sed -n 's/^Inst \([^ ]*\) .*/\1/p')
        [ -n "$packages" ] || return 1
        say "fetching Chromium (Debian package chromium, 120 MB with its libraries) into .tools"
        mkdir -p .tools/incoming
        # shellcheck disable=SC2086 # a list of names
        if ! (cd .tools/incoming && apt_get download -q $packages >apt.log 2>&1); then
            tail -n 2 .tools/incoming/apt.log
            rm -rf .tools/incoming
            return 1
        fi
        for deb in .tools/incoming/*.deb; do dpkg-deb -x "$deb" .tools; done
        rm -rf .tools/incoming
    fi
    CHROMIUM=$root/.tools/usr/lib/chromium/chromium
    CHROMIUM_LIBRARIES=$root/.tools/usr/lib/$(uname -m)-linux-gnu
    CHROMIUM_LIBRARIES+=:$CHROMIUM_LIBRARIES/pulseaudio
    export CHROMIUM CHROMIUM_LIBRARIES
}

# nginx for the browser tests: the system's, or Debian's out of its package.
nginx_program() {
    NGINX_PROGRAM=$(PATH="$PATH:/usr/sbin:$root/.tools/usr/sbin" type -P nginx) \
        || { tool nginx nginx && NGINX_PROGRAM=$root/.tools/usr/sbin/nginx; } || return 1
    export NGINX_PROGRAM
}

observability_tools() { # Prometheus and Alertmanager, from their Debian packages where they are missing
    prometheus_server || fail "prometheus is missing (Debian package prometheus)"
    alertmanager || fail "alertmanager is missing (Debian package prometheus-alertmanager)"
    export PATH="$root/.tools/usr/bin:$PATH"
}

prometheus_server() {
    tool prometheus prometheus && started_beside prometheus /usr/share/prometheus/web templates/_base.html
}

alertmanager() {
    type -P alertmanager >/dev/null && return
    tool prometheus-alertmanager prometheus-alertmanager \
        && started_beside prometheus-alertmanager /usr/share/prometheus/alertmanager default.tmpl --web.ui-path=no-ui
}

# Debian's Prometheus and Alertmanager know the folder of their templates by one absolute path. Out of
# the package it lies in .tools: our copy of the program looks where it is started, and a script starts
# it there.
started_beside() { # PROGRAM FOLDER FILE-IN-IT [ARGUMENTS...]
    local program=.tools/usr/bin/$1 folder=$2 here
    if [ ! -x "$program" ] || [ -f "$folder/$3" ] || [ "$(head -c 2 "$program")" = '#!' ]; then return; fi
    here=$(printf './%.0s' {1..99})
    mkdir -p .tools/usr/libexec
    LC_ALL=C sed "s|$folder|${here:0:${#folder}}|g" "$program" >".tools/usr/libexec/$1"
    chmod +x ".tools/usr/libexec/$1"
    printf '#!/bin/sh\ncd "%s" && exec "%s" %s "$@"\n' "$root/.tools$folder" "$root/.tools/usr/libexec/$1" "${*:4}" \
        >"$program.$$"
    chmod +x "$program.$$"
    mv -f "$program.$$" "$program"
}
