name: Toolchain
description: Installs the Rust that Cargo.toml names, with cargo-nextest, Node and Helm. ./dev fetches everything else.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest,cargo-deny
    - uses: actions/setup-node@v4
      with:
        node-version-file: web/tests/package.json
    - uses: azure/setup-helm@v4
    # Ubuntu keeps ordinary users from making namespaces, which workers use.
    - shell: bash
      run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
