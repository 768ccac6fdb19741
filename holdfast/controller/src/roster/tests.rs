use super::*;

/// One round of the controller, in which the cluster `c` has these members.
fn round(roster: &mut Roster, members: &[u32], count: u32) {
    roster.follow_members("c", &members.iter().copied().collect());
    roster.follow_count("first", count);
}

fn running(count: u32) -> Roster {
    let mut roster = Roster::new("first", count);
    round(&mut roster, &Vec::from_iter(0..count), count);
    roster
}

fn empty(ordinal: u32) -> Entrant {
    Entrant { ordinal, has_data: false, is_seed: ordinal < 3 }
}

#[test]
fn a_first_installation_starts_its_count_and_no_more() {
    assert!(empty(2).may_start(None));
    assert!(!empty(3).may_start(None));

    let roster = Roster::new("first", 5);
    assert!(empty(4).may_start(Some(&roster)));
    assert!(!empty(5).may_start(Some(&roster)));
}

#[test]
fn a_lowered_count_retires_nodes_and_a_raised_one_invites_them() {
    let mut roster = running(5);
    round(&mut roster, &[0, 1, 2, 3, 4], 3);
    assert_eq!(roster.ordinals(Seat::Leaving), [3, 4]);

    round(&mut roster, &[0, 1, 2], 3);
    assert_eq!(roster.ordinals(Seat::Retired), [3, 4]);
    assert!(!Entrant { has_data: true, ..empty(3) }.may_start(Some(&roster)));

    round(&mut roster, &[0, 1, 2], 5);
    assert_eq!(roster.ordinals(Seat::Invited), [3, 4]);
    round(&mut roster, &[0, 1, 2, 3, 4], 5);
    assert_eq!(roster, running(5));
}

#[test]
fn a_count_that_is_lowered_and_raised_at_once_lets_the_nodes_leave_and_rejoin() {
    let mut roster = running(5);
    roster.follow_count("first", 3);
    round(&mut roster, &[0, 1, 2, 3, 4], 5);
    assert_eq!(roster.ordinals(Seat::Leaving), [3, 4]);

    round(&mut roster, &[0, 1, 2], 5);
    assert_eq!(roster.ordinals(Seat::Invited), [3, 4]);
}

#[test]
fn a_node_that_joins_just_after_the_count_fell_leaves_again() {
    let mut roster = running(3);
    round(&mut roster, &[0, 1, 2], 5);
    round(&mut roster, &[0, 1, 2], 3);
    round(&mut roster, &[0, 1, 2], 3);

    round(&mut roster, &[0, 1, 2, 4], 3);
    assert_eq!(roster.ordinals(Seat::Leaving), [4]);
}

#[test]
fn a_node_that_was_removed_by_hand_waits_for_a_rise() {
    let mut roster = running(5);
    round(&mut roster, &[0, 2, 3, 4], 5);
    assert_eq!(roster.seat(1), Some(Seat::Removed));
    assert!(!empty(1).may_start(Some(&roster)));
    assert_eq!(roster.to_restore(5), BTreeSet::from([0, 2, 3, 4]));

    round(&mut roster, &[0, 2, 3, 4], 7);
    assert_eq!(roster.ordinals(Seat::Invited), [1, 5, 6]);
}

#[test]
fn a_member_starts_on_an_empty_volume_and_without_a_roster() {
    assert!(empty(4).may_start(Some(&running(5))));
    assert!(Entrant { has_data: true, ..empty(4) }.may_start(None));
}

#[test]
fn a_new_roster_neither_removes_nor_invites() {
    let mut above_the_count = Roster::new("first", 3);
    round(&mut above_the_count, &[0, 1, 2, 3, 4], 3);
    assert_eq!(above_the_count.ordinals(Seat::Member), [0, 1, 2, 3, 4]);
    assert_eq!(above_the_count.to_restore(3).len(), 3);
    assert_eq!(above_the_count.to_restore(5).len(), 5);

    let mut below_the_count = Roster::new("first", 5);
    round(&mut below_the_count, &[0, 1, 2], 5);
    assert_eq!(below_the_count.ordinals(Seat::Open), [3, 4]);
}

#[test]
fn a_new_installation_on_new_volumes_starts_every_node() {
    let mut roster = running(5);
    round(&mut roster, &[0, 2, 3, 4], 5);

    roster.follow_count("second", 5);
    assert!(empty(1).may_start(Some(&roster)));

    roster.follow_members("another", &BTreeSet::from([0, 1, 2]));
    assert_eq!(roster.ordinals(Seat::Open), [3, 4]);
}

#[test]
fn a_member_needs_its_pod_until_it_has_left() {
    let mut roster = running(5);
    round(&mut roster, &[0, 1, 2, 3, 4], 3);
    assert_eq!(roster.pods_needed(), 5);

    round(&mut roster, &[0, 1], 3);
    assert_eq!(roster.pods_needed(), 3);
}

#[test]
fn a_removal_is_called_off_when_the_count_is_back_and_the_pod_runs() {
    let mut roster = running(5);
    roster.follow_count("first", 3);
    roster.follow_running_pod(3);
    assert_eq!(roster.ordinals(Seat::Leaving), [3, 4]);

    roster.follow_count("first", 5);
    roster.follow_running_pod(3);
    assert_eq!(roster.ordinals(Seat::Leaving), [4]);

    roster.follow_running_pod(4);
    round(&mut roster, &[0, 1, 2, 3, 4], 5);
    assert_eq!(roster, running(5));
}
