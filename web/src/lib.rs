//! The monitor's web pages: their templates, the values that the templates show, and the static files.
//!
//! This crate does no I/O. The monitor fills in the structs, mostly with formatted text, and renders them.
//!
//! Every page is complete without scripts. The parts of a page that change are separate templates ([`fragments`]). The
//! page includes them, and the event stream sends a part again when it changes, keyed by the id of the element that it
//! belongs in. So each part is drawn in one place. Lists that the monitor fetches for one request ([`listings`]) are
//! drawn with their page, and the script updates them by asking for that page again.
//!
//! Invariant: a value that came from a node gets into a template only through [`escape::Plain`]. A template uses
//! `|safe` only to include another of this crate's templates, after [`escape::with_code`] (which escapes with `Plain`),
//! and for the project's own text, such as the [`manual`].

mod assets;
pub mod charts;
pub mod components;
pub mod escape;
pub mod fragments;
pub mod incidents;
pub mod listings;
pub mod login;
pub mod manual;
pub mod pages;
pub mod projects;
pub mod protection;
pub mod run_time;
pub mod runs;
pub mod timeline;
pub mod topology;
pub mod trend;
pub mod workers;

pub use assets::{ASSETS, Asset, asset, fingerprint};
