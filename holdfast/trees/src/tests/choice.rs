//! Which files a project's settings choose, and what a snapshot says about the others.

use super::*;
use crate::ProjectPatterns;

impl Scene {
    fn decide(&mut self, include: &str, exclude: &str) {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        self.rules.project =
            ProjectPatterns { folder: self.project.clone(), include: list(include), exclude: list(exclude) };
    }

    fn left_behind(&self) -> String {
        let omitted = self.snapshot().left_behind();
        let names = omitted.iter().map(|it| it.path.strip_prefix(&self.project).unwrap().to_str().unwrap());
        Vec::from_iter(names).join(" ")
    }

    fn with_environment(&self, folder: &str) -> Snapshot {
        let project = Root::new(&self.project, Role::Project, Selection::Source);
        let environment = Root::new(self.project.join(folder), Role::Environment, Selection::Everything);
        Snapshot::take(vec![project, environment], &self.rules, None, &AtomicU64::new(0))
    }
}

#[test]
fn what_stays_behind_is_named_unless_it_is_clutter_or_decided() {
    let mut scene = Scene::with(
        "a.py .env de/a.mo data/x data/y/z notion.so.token libz.so.1.2 .idea/x run.log dist/a.whl v/pyvenv.cfg \
         __pycache__/a.pyc build/cp311/CACHEDIR.TAG build/cp311/meson-info/x",
    );
    scene.write(".gitignore", "*.mo\ndata\nlogs\n*.so.*\n.idea\n*.log\ndist\n");
    fs::create_dir(scene.project.join("logs")).unwrap();
    assert_eq!(scene.left_behind(), ".env build/cp311 data de/a.mo logs notion.so.token");

    scene.decide("*.mo logs/", ".env /build *.token");
    assert_eq!(scene.left_behind(), "data");
    assert_eq!(scene.listed(), ".gitignore a.py de/a.mo libz.so.1.2 logs");
}

#[test]
fn included_patterns_reach_ignored_folders_but_not_those_of_tools() {
    let mut scene = Scene::with("out/de/a.mo out/clone/secret .tox/b.mo v/pyvenv.cfg v/c.mo data/a data/key");
    scene.write(".gitignore", "out\ndata\n");
    scene.git("-C out/clone init -q");
    scene.git("-C out/clone add .");

    scene.decide("*.mo data/ !key", "");
    assert_eq!(scene.listed(), ".gitignore data/a out/de/a.mo");
    scene.decide("*.mo !de/", "");
    assert_eq!(scene.listed(), ".gitignore");
    scene.decide("/.tox/*.mo", "");
    assert_eq!(scene.listed(), ".gitignore .tox/b.mo");
}

#[test]
fn options_win_over_the_projects_patterns() {
    let mut scene = Scene::with("data/a data/b site/local.py site/app.py .env");
    scene.decide(".env", "data/ local.py");
    assert_eq!(scene.listed(), ".env site/app.py");

    scene.rules.include = vec![Rules::literal(&scene.project.join("data/a"))];
    scene.rules.exclude = vec![Rules::literal(&scene.project.join(".env"))];
    assert_eq!(scene.listed(), "data/a site/app.py");
}

#[test]
fn an_environment_keeps_its_packages_whole_and_its_secrets_at_home() {
    let mut scene = Scene::with("env/.env env/site-packages/a/.env env/site-packages/a/dist/x env/big");
    scene.decide("", "dist/ /env/big");

    let snapshot = scene.with_environment("env");
    let sent = Vec::from_iter(snapshot.roots[1].paths());
    assert_eq!(sent, ["a/.env", "a/dist/x"].map(|name| scene.project.join("env/site-packages").join(name)));
    assert_eq!(snapshot.left_behind()[0].path, scene.project.join("env/.env"));
}

#[test]
fn a_link_out_of_an_environment_is_found() {
    let scene = Scene::with("node_modules/a/i.js packages/b/i.js ../rates/i.js");
    symlink("../packages/b", scene.project.join("node_modules/b")).unwrap();
    symlink("../../rates", scene.project.join("node_modules/rates")).unwrap();

    let links = scene.with_environment("node_modules").links_leading_out();
    assert_eq!(links, [(scene.project.join("node_modules/rates"), scene.folder.path().join("rates"))]);
}

#[test]
fn whole_words_are_found_in_code_also_after_an_edit() {
    let scene = Scene::with("");
    scene.write("README.md", "SLOW");
    scene.write("a.js", "process.env.SLOWER");
    let found =
        |word: &str| scene.snapshot().find_words(&[word.to_owned()].into(), Some(&scene.cache.folder));
    assert!(found("SLOW").is_empty());
    assert_eq!(found("SLOWER")["SLOWER"], scene.project.join("a.js"));
    assert!(found("SLOW").is_empty());

    scene.write("a.js", "const { SLOW } = process.env");
    assert_eq!(found("SLOW").len(), 1);
}

#[test]
fn a_dead_pointer_to_a_submodule_is_not_blamed_on_git() {
    let scene = Scene::with("a.py");
    scene.git("init -q");
    scene.write("samples/.git", "gitdir: ../.git/modules/samples");
    assert!(!scene.snapshot().lacks_git());
}
