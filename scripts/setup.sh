# shellcheck shell=bash
# Sourced by ./dev: finds or fetches the DuckDB library.

# The DuckDB that crate `duckdb` 1.20001 binds, as its makers publish it for Node. The hashes are
# those of the library file itself, so it does not matter which way it came.
duckdb_version=2.0.1
duckdb_package_version=2.0.1-r.2

pinned_hash() { # PLATFORM; prints nothing if none is pinned for it
    case "$1" in
        linux-x64) echo 8c21ed8e6016bda56658332f00cc3c36c9fe37950a18ce5fd25d963d848e2b8b ;;
        linux-arm64) echo dd5376a6a9b7c3ea3e1bcbddc8b7a112f96dc98d2ad8ce99f8dcffa8b1a71529 ;;
    esac
}

sha256_of() {
    if command -v sha256sum >/dev/null; then sha256sum "$1" | cut -d' ' -f1
    else shasum -a 256 "$1" | cut -d' ' -f1; fi
}

platform() {
    case "$(uname -s)-$(uname -m)" in
        Linux-x86_64) echo linux-x64 ;;
        Linux-aarch64) echo linux-arm64 ;;
        Darwin-x86_64) echo darwin-x64 ;;
        Darwin-arm64) echo darwin-arm64 ;;
        *) echo other ;;
    esac
}

library_name() { if [ "$(uname -s)" = Darwin ]; then echo libduckdb.dylib; else echo libduckdb.so; fi; }

# The hash that the library here must have: the pinned one, or, where none is pinned, the one that
# was recorded when it was downloaded.
expected_hash() {
    pinned_hash "$(platform)" | grep . || cat .duckdb/sha256 2>/dev/null || true
}

library_is_right() {
    local file expected
    file=.duckdb/$(library_name)
    expected=$(expected_hash)
    [ -f "$file" ] && [ -n "$expected" ] && [ "$(sha256_of "$file")" = "$expected" ]
}

install_library() { # FILE FOLDER: moved into place in one step, so that no half file is ever linked
    mkdir -p "$2"
    cp "$1" "$2/incoming.$$"
    mv -f "$2/incoming.$$" "$2/$(library_name)"
}

# Way 1: the npm package. npm checks the package's integrity, we check the library's hash.
library_from_npm() { # PLATFORM FOLDER
    local package=@duckdb/node-bindings-$1@$duckdb_package_version pinned folder found
    pinned=$(pinned_hash "$1")
    [ -n "$pinned" ] || return 1
    command -v npm >/dev/null || { say "  npm is not here"; return 1; }

    folder=$(mktemp -d)
    say "  from npm: $package (29 MB)"
    if ! (cd "$folder" && npm pack --silent "$package" >npm.log 2>&1 && tar xzf ./*.tgz package/libduckdb.so); then
        tail -n 3 "$folder/npm.log" 2>/dev/null || true
        rm -rf "$folder"
        return 1
    fi
    found=$(sha256_of "$folder/package/libduckdb.so")
    if [ "$found" != "$pinned" ]; then
        rm -rf "$folder"
        fail "the library from npm has sha256 $found, expected $pinned; not used"
    fi
    install_library "$folder/package/libduckdb.so" "$2"
    rm -rf "$folder"
}

# Way 2: the download that libduckdb-sys does by itself. It only does it where DUCKDB_LIB_DIR is not
# set, so cargo is run from a folder outside this one, where .cargo/config.toml is not read.
library_from_crate() {
    local elsewhere found pinned
    elsewhere=$(mktemp -d)
    say "  by the crate's own download of DuckDB $duckdb_version"
    if ! (cd "$elsewhere" && env -u DUCKDB_LIB_DIR DUCKDB_DOWNLOAD_LIB=1 cargo check --locked --quiet \
        --manifest-path "$root/Cargo.toml" --target-dir "$elsewhere/target" -p coordinator-store --features download \
        >"$elsewhere/log" 2>&1); then
        grep -m 3 -iE 'failed|error' "$elsewhere/log" || true
        rm -rf "$elsewhere"
        return 1
    fi
    found=$(find "$elsewhere/target" -name "$(library_name)" -type f | head -n 1)
    if [ -z "$found" ]; then
        rm -rf "$elsewhere"
        return 1
    fi
    pinned=$(pinned_hash "$(platform)")
    if [ -n "$pinned" ] && [ "$(sha256_of "$found")" != "$pinned" ]; then
        say "  the download has sha256 $(sha256_of "$found"), not the pinned one; not used"
        rm -rf "$elsewhere"
        return 1
    fi
    install_library "$found" .duckdb
    sha256_of "$found" >.duckdb/sha256
    [ -n "$pinned" ] || say "  no hash is pinned for $(platform): recorded $(cat .duckdb/sha256) as seen now"
    rm -rf "$elsewhere"
}

choose_bundled() {
    say "DuckDB will be compiled into the programs: about 25 minutes on two cores, once a target folder."
    say "(Plain cargo then needs: --features coordinator/bundled)"
    mkdir -p .duckdb
    touch .duckdb/bundled
}

fetch_library() {
    command -v cargo >/dev/null || fail "cargo is missing: install Rust (rustup) first"
    say "setting up libduckdb $duckdb_version in .duckdb"
    library_from_npm "$(platform)" .duckdb || library_from_crate || return 1
    say "  done"
}

# For programs that are installed elsewhere: only the library with the pinned hash will do, and nothing is compiled.
setup_prebuilt() {
    local or_compile='compile DuckDB with "cargo install --locked --git URL holdfast", which needs a C++ compiler' pinned
    pinned=$(pinned_hash "$(platform)")
    if [ -z "$pinned" ] || ! getconf GNU_LIBC_VERSION >/dev/null 2>&1; then
        fail "the prebuilt DuckDB needs Linux with glibc on x86-64 or arm64. On another Linux, $or_compile"
    fi

    if [ -n "${DUCKDB_LIB_DIR:-}" ]; then
        local given=$DUCKDB_LIB_DIR/libduckdb.so
        # pip and uv build in a folder of their own.
        [[ $given == /* ]] || fail "DUCKDB_LIB_DIR must be an absolute path, not $DUCKDB_LIB_DIR"
        [ -f "$given" ] || fail "DUCKDB_LIB_DIR is $DUCKDB_LIB_DIR, but libduckdb.so is not there"
        [ "$(sha256_of "$given")" = "$pinned" ] \
            || fail "$given is not DuckDB $duckdb_version with sha256 $pinned. Unset DUCKDB_LIB_DIR to fetch that"
        return
    fi

    library_is_right || fetch_library || fail "could not fetch the prebuilt DuckDB $duckdb_version. Do one of these:
  - install npm, and let it reach a registry
  - set DUCKDB_LIB_DIR to the absolute path of a folder with the libduckdb.so of the npm package @duckdb/node-bindings-$(platform)@$duckdb_package_version
  - $or_compile"
    rm -f .duckdb/bundled
}

setup() {
    [ "${1:-}" != --bundled ] || { choose_bundled; return; }
    command -v cc >/dev/null || fail "a C compiler is missing (Debian package build-essential)"
    [ "${1:-}" != --prebuilt ] || { setup_prebuilt; return; }
    [ $# -eq 0 ] || fail "setup takes --bundled, --prebuilt or nothing, not: $*"

    if [ -n "${DUCKDB_LIB_DIR:-}" ]; then
        [ -f "$DUCKDB_LIB_DIR/$(library_name)" ] || fail "DUCKDB_LIB_DIR is $DUCKDB_LIB_DIR, but $(library_name) is not there"
        return
    fi
    if library_is_right; then
        rm -f .duckdb/bundled
        return
    fi
    [ ! -f .duckdb/bundled ] || return 0
    if ! fetch_library; then
        say "  no prebuilt library could be had"
        choose_bundled
    fi
}

features() { [ ! -f .duckdb/bundled ] || printf '%s' "--features=coordinator/bundled"; }
