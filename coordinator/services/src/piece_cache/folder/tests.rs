use super::*;
use coordinator_telemetry::Telemetry;

/// Every piece of these tests takes one block.
const ROOM_FOR_THREE: Room = Room { limit_bytes: 3 * BLOCK_BYTES, free_bytes: 1 << 30, keep_free_bytes: 0 };
const HOUR: Duration = Duration::from_secs(3600);

struct Fixture {
    folder: Folder,
    telemetry: Telemetry,
    data_dir: tempfile::TempDir,
}

impl Fixture {
    fn with(names: &[&str]) -> Fixture {
        let data_dir = tempfile::tempdir().unwrap();
        let telemetry = Telemetry::new("n1").unwrap();
        let folder = Folder::new(data_dir.path(), Counters::new(telemetry.meter()));
        let fixture = Fixture { folder, telemetry, data_dir };
        for name in names {
            fixture.store(name, ROOM_FOR_THREE, Eviction::Any).unwrap();
        }
        fixture
    }

    fn store(&self, name: &str, room: Room, eviction: Eviction) -> Result<(), CacheError> {
        self.folder.store(id(name), &pieces::pack(name.as_bytes()).unwrap(), room, eviction)
    }

    fn set_file_time(&self, name: &str, time: SystemTime) {
        File::open(self.folder.file_of(id(name))).unwrap().set_modified(time).unwrap();
    }

    fn restart(&mut self) {
        self.folder = Folder::new(self.data_dir.path(), self.folder.counters.clone());
    }

    /// The names among a to e that have a file.
    fn files(&self) -> String {
        let names = ["a", "b", "c", "d", "e"].into_iter();
        names.filter(|name| self.folder.file_of(id(name)).exists()).collect()
    }

    fn dropped(&self, reason: &str) -> u64 {
        let text = self.telemetry.render().unwrap();
        let is_series = |line: &&str| {
            line.starts_with("holdfast_pieces_dropped_total") && line.contains(&format!("\"{reason}\""))
        };
        text.lines().find(is_series).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    }
}

fn id(name: &str) -> PieceId {
    PieceId::of(name.as_bytes())
}

#[test]
fn the_least_recently_used_piece_makes_room() {
    let cache = Fixture::with(&["a", "b", "c"]);
    assert_eq!(cache.folder.renew_and_list_absent(&[id("a"), id("e")]), [1]);

    cache.store("c", ROOM_FOR_THREE, Eviction::Any).unwrap();
    assert_eq!(cache.files(), "abc", "a piece that is sent again needs no room");

    cache.store("d", ROOM_FOR_THREE, Eviction::Any).unwrap();
    assert_eq!(cache.files(), "acd");
    assert_eq!(cache.folder.bytes(), 3 * BLOCK_BYTES);
    assert_eq!([cache.dropped("full"), cache.dropped("full_in_use")], [0, 1]);
}

#[test]
fn a_further_copy_displaces_only_idle_pieces() {
    let mut cache = Fixture::with(&["a", "b", "c"]);
    cache.set_file_time("b", SystemTime::now() - HOUR);
    cache.restart();

    cache.store("d", ROOM_FOR_THREE, Eviction::IdleOnly).unwrap();
    assert!(cache.store("e", ROOM_FOR_THREE, Eviction::IdleOnly).is_err());
    assert_eq!(cache.files(), "acd");
    assert_eq!([cache.dropped("full"), cache.dropped("full_in_use")], [1, 0]);
}

#[test]
fn ages_survive_a_restart_and_a_time_in_the_future_counts_as_now() {
    let mut cache = Fixture::with(&["a", "b", "c"]);
    cache.set_file_time("a", SystemTime::now() - 25 * HOUR);
    cache.set_file_time("b", SystemTime::now() - 25 * HOUR);
    cache.set_file_time("c", SystemTime::now() + 1000 * HOUR);
    cache.folder.trim(ROOM_FOR_THREE);
    assert_eq!(cache.files(), "abc", "file times don't count while the node runs");

    cache.folder.renew_and_list_absent(&[id("b")]);
    cache.restart();
    cache.folder.trim(ROOM_FOR_THREE);
    assert_eq!(cache.files(), "bc");
    assert_eq!(cache.dropped("expired"), 1);
    assert!(cache.folder.index.lock().get(id("c")).unwrap().used_at <= cache.folder.now());
}

#[test]
fn the_cache_gives_way_when_the_disk_runs_low() {
    let cache = Fixture::with(&["a", "b", "c"]);
    let short_by = |blocks: u64| Room {
        keep_free_bytes: ROOM_FOR_THREE.free_bytes + blocks * BLOCK_BYTES,
        ..ROOM_FOR_THREE
    };

    let refusal = cache.store("d", short_by(3), Eviction::Any).unwrap_err();
    assert!(matches!(refusal, CacheError::DiskLow { .. }), "{refusal}");
    assert_eq!(cache.files(), "abc");

    cache.folder.trim(short_by(2));
    assert_eq!(cache.files(), "c");
    assert_eq!(cache.dropped("disk_low"), 2);
}

#[test]
fn emptying_deletes_only_its_own_files() {
    let cache = Fixture::with(&["a", "b"]);
    let path = cache.folder.path();
    fs::write(path.join("notes.txt"), "mine").unwrap();
    fs::write(path.join(INCOMING), "left by a crash").unwrap();
    fs::create_dir(cache.folder.file_of(id("e"))).unwrap();

    assert_eq!(cache.folder.empty(), 2 * BLOCK_BYTES);
    assert_eq!(cache.files(), "e");
    assert!(path.join("notes.txt").exists() && !path.join(INCOMING).exists());
}

#[test]
fn a_damaged_piece_is_dropped_when_it_is_read() {
    let cache = Fixture::with(&["a", "b"]);
    fs::write(cache.folder.file_of(id("a")), pieces::pack(b"other").unwrap()).unwrap();

    assert_eq!(cache.folder.content(id("a")), None);
    assert_eq!(cache.folder.content(id("b")).unwrap(), b"b");
    assert_eq!(cache.files(), "b");
    assert_eq!(cache.dropped("damaged"), 1);
}

#[test]
fn a_deleted_folder_is_noticed_and_made_again_but_not_the_data_directory() {
    let cache = Fixture::with(&["a", "b"]);
    fs::remove_dir_all(cache.folder.path()).unwrap();
    cache.store("c", ROOM_FOR_THREE, Eviction::Any).unwrap();

    assert_eq!(cache.folder.renew_and_list_absent(&[id("a"), id("c")]), [0]);
    assert_eq!(cache.folder.bytes(), BLOCK_BYTES);

    fs::remove_dir_all(cache.data_dir.path()).unwrap();
    assert!(cache.store("d", ROOM_FOR_THREE, Eviction::Any).is_err());
    assert!(!cache.data_dir.path().exists());
}
