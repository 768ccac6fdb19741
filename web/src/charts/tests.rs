use super::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use std::collections::BTreeSet;

fn columns(count: usize) -> Vec<Column> {
    let column =
        |nth| Column { at: 100.0 * nth as f64 / (count - 1).max(1) as f64, time: format!("12:00:{nth:02}") };
    (0..count).map(column).collect()
}

fn series(name: &str, values: &[Option<f64>]) -> Series {
    Series { name: name.into(), values: values.into(), ..Series::default() }
}

#[test]
fn an_old_value_has_its_time_and_a_line_without_values_is_left_out() {
    let series = vec![
        series("stopped", &[Some(1.0), None, None, None]),
        series("never", &[None; 4]),
        series("running", &[Some(9.0), None, None, Some(7.0)]),
    ];
    let plot = Plot { unit: Unit::Milliseconds, series, ..Plot::default() };

    let chart = Chart::draw(plot, &columns(4)).unwrap();

    let legend = chart.lines.iter().map(|line| format!("{}: {}, {}", line.name, line.last, line.greatest));
    assert_eq!(Vec::from_iter(legend), ["stopped: 1 ms at 12:00:00, 1 ms", "running: 7 ms, 9 ms"]);
    assert_eq!(chart.lines[1].values, "9 ms|–|–|7 ms");
    assert_eq!(chart.rows[0].values, ["–", "7 ms"]);
    assert_eq!(chart.rows.len(), 2);
}

#[test]
fn equal_lines_show_their_shapes_in_different_places() {
    let series = (0..3).map(|slot| Series { swatch: Swatch::of_node(slot), ..series("", &[Some(0.0); 30]) });
    let chart = Chart::draw(Plot { series: series.collect(), ..Plot::default() }, &columns(30)).unwrap();

    let places = chart.lines.iter().filter_map(|line| line.shape).map(|shape| shape.x.to_bits());
    assert_eq!(BTreeSet::from_iter(places).len(), 3);
}

fn seeded() -> Config {
    let seed = std::env::var("HOLDFAST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    println!("HOLDFAST_SEED={seed}");
    Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::with_cases(1_000) }
}

fn any_unit() -> impl Strategy<Value = Unit> {
    prop::sample::select(vec![Unit::Count, Unit::PerSecond, Unit::Milliseconds, Unit::Bytes, Unit::Percent])
}

/// Lines of every size, with gaps and with values that are no measurements. Some are constant or a single point.
fn odd_values() -> impl Strategy<Value = Vec<Option<f64>>> {
    let edges =
        vec![0.0, -0.0, -1.0, 1.0, 999.99, 1_000.0, 1_024.0, 1e20, 5e-324, f64::MAX, f64::INFINITY, f64::NAN];
    let sized = (-9.0..21.0).prop_map(|exponent| 10_f64.powf(exponent));
    let value = prop::option::of(prop_oneof![prop::sample::select(edges), sized]);
    let constant = (value.clone(), 1..40_usize).prop_map(|(value, count)| vec![value; count]);
    prop_oneof![prop::collection::vec(value, 0..40), constant]
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn any_values_get_a_readable_scale_that_holds_them(values in odd_values(), unit in any_unit()) {
        let plot = Plot { unit, series: vec![series("line", &values)], ..Plot::default() };
        let greatest = values.iter().flatten().copied().filter(|value| is_measurement(*value)).reduce(f64::max);

        let chart = Chart::draw(plot, &columns(values.len()));

        prop_assert_eq!(chart.is_some(), greatest.is_some());
        let Some((chart, greatest)) = chart.zip(greatest) else { return Ok(()) };

        let labels = BTreeSet::from_iter(chart.levels.iter().map(|level| level.text.as_str()));
        prop_assert_eq!(labels.len(), chart.levels.len());
        prop_assert!((4..=6).contains(&labels.len()), "{:?}", labels);
        prop_assert!(labels.iter().all(|label| label.len() <= 8), "{:?}", labels);

        // A scale that is too low would cut this off at its top. One that is too high wastes the room.
        let scale = Scale::holding(greatest, unit);
        prop_assert!(scale.place(greatest * 0.999) > 0.0);
        prop_assert!(greatest < 3.0 || scale.place(greatest) <= 34.0);

        let line = &chart.lines[0];
        let drawn = format!("{}{}{}{}", line.path, line.dots, line.area, line.values);
        prop_assert!(!line.path.is_empty() || !line.dots.is_empty());
        prop_assert!(!["NaN", "inf", "-"].iter().any(|odd| drawn.contains(odd)), "{}", drawn);
    }
}
