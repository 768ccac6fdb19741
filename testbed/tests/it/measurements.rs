//! `./dev bench page`, with commands that stand in for the benchmarks.

use std::process::Command;

const PAGE: &str = r"# Measurements

## Small writes

```sh measured
printf 'starting\n| Case | Rate |\n|---|---|\nstill running\n| write | 9 |\n| Figure |\n|---|\n| 1 |\n'
```

| Case | Rate |
|---|---|
| write | 1 |

*Measured long ago.*

An explanation.

## Reads

```sh measured
echo no figures
```

| Case | Rate |
|---|---|
| read | 2 |
";

/// Whether the command has succeeded for these sections, and the page afterwards without its captions.
fn measure(sections: &[&str]) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, PAGE).unwrap();

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/measurements.py");
    let output = Command::new("python3").arg(script).args(sections).arg("--page").arg(file.path()).output();

    let page = std::fs::read_to_string(&file).unwrap();
    let caption = format!("*Measured with a build of version {} on ", api::VERSION);
    let lines = page.lines().map(|line| if line.starts_with(&caption) { "CAPTION" } else { line });
    (output.unwrap().status.success(), Vec::from_iter(lines).join("\n") + "\n")
}

#[test]
fn the_tables_that_a_command_prints_replace_those_below_it() {
    let expected = PAGE.replace(
        "| write | 1 |\n\n*Measured long ago.*",
        "| write | 9 |\n\n| Figure |\n|---|\n| 1 |\n\nCAPTION",
    );
    assert_eq!(measure(&["small-writes"]), (true, expected.clone()));

    assert_eq!(measure(&[]), (false, expected), "a command without figures fails, and keeps its old table");
    assert_eq!(measure(&["no-such-section"]), (false, PAGE.to_owned()));
}
