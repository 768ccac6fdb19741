use super::Project;

/// pytest and its plugins, as `./dev test` installs them.
pub const ENVIRONMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.tools/pytest/bin");

fn project(files: &[(&str, &str)]) -> Option<Project> {
    if std::path::Path::new(ENVIRONMENT).join("pytest").is_file() {
        return Some(Project::with(files));
    }
    assert!(std::env::var_os("CI").is_none(), "no pytest in {ENVIRONMENT}");
    println!("SKIPPED: no pytest; `./dev test` installs it");
    None
}

#[test]
fn a_set_of_parameters_has_one_order_in_a_run_and_its_retry() {
    let tests = r#"
import pathlib, pytest
@pytest.mark.parametrize("file", {pathlib.Path(str(n)) for n in range(12)})
def test_valid(file): assert file.name != "7"
"#;
    let Some(project) = project(&[("test_a.py", tests)]) else { return };
    project.expect("holdfast test pytest", 1, &["\n11 passed, 1 failed in "]);
    project.expect("holdfast runs retry 1 --failed", 1, &["\n1 failed in "]);
}
