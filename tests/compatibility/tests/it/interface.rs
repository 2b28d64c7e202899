//! The current programs have every name that the last release had.

use abide_test_compatibility::interface;

#[track_caller]
fn assert_none(missing: &[String]) {
    assert!(missing.is_empty(), "restore these released entries:\n{}", missing.join("\n"));
}

#[tokio::test]
async fn released_commands_and_flags_are_accepted() {
    assert_none(&interface::missing_flags().await);
}

#[test]
fn released_config_keys_metrics_and_helm_values_exist() {
    assert_none(&interface::missing_settings());
}

#[tokio::test]
async fn the_configuration_of_the_last_release_is_accepted() {
    assert_eq!(interface::config_error().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_has_the_released_routes_fields_columns_and_metrics() {
    assert_none(&interface::missing_in_a_cluster().await);
}
