//! The style sheet, scripts and icons, which are compiled into the program.

/// A file the browser may ask for under `/static/`.
#[derive(Debug, Clone, Copy)]
pub struct Asset {
    pub name: &'static str,
    pub content_type: &'static str,
    pub text: &'static str,
}

const SVG: &str = "image/svg+xml";

/// The style sheet, joined from one file for each topic. Later files build on earlier ones.
const STYLE: &str = concat!(
    include_str!("../static/css/tokens.css"),
    include_str!("../static/css/base.css"),
    include_str!("../static/css/frame.css"),
    include_str!("../static/css/components.css"),
    include_str!("../static/css/tables.css"),
    include_str!("../static/css/cluster.css"),
    include_str!("../static/css/incidents.css"),
    include_str!("../static/css/charts.css"),
    include_str!("../static/css/runs.css"),
    include_str!("../static/css/waterfall.css"),
    include_str!("../static/css/workers.css"),
    include_str!("../static/css/help.css"),
);

/// All static files.
pub const ASSETS: &[Asset] = &[
    Asset { name: "style.css", content_type: "text/css; charset=utf-8", text: STYLE },
    Asset {
        name: "live.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("../static/live.js"),
    },
    Asset {
        name: "charts.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("../static/charts.js"),
    },
    Asset { name: "icon.svg", content_type: SVG, text: include_str!("../static/icon.svg") },
    Asset { name: "icon-warn.svg", content_type: SVG, text: include_str!("../static/icon-warn.svg") },
    Asset { name: "icon-bad.svg", content_type: SVG, text: include_str!("../static/icon-bad.svg") },
];

/// Returns the static file with this name.
pub fn asset(name: &str) -> Option<&'static Asset> {
    ASSETS.iter().find(|asset| asset.name == name)
}

impl Asset {
    /// Returns the value of the `ETag` header, with its quotes. It changes when the content does.
    pub fn etag(&self) -> String {
        format!("\"{}\"", fingerprint(self.text))
    }
}

/// Returns a short hash of `text` (FNV-1a), for use in URLs and ETags. It is not collision-resistant.
pub fn fingerprint(text: &str) -> String {
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{hash:016x}")
}
