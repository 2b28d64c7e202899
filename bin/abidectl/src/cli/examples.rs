//! Examples and notes in the help of commands.

pub(super) const ROOT_EXAMPLES: &str = "\
Examples:
  abidectl status
  abidectl --address http://node1:5122,http://node2:5122 nodes list
  abidectl partitions list --json

Run `abidectl help COMMAND` to learn more about a command.";

pub(super) const SQL_EXAMPLES: &str = "\
Examples:
  abidectl sql \"select * from nodes\"
  abidectl sql \"select id, target, last_failure from sys_invocation where status = 'backing-off'\"";

pub(super) const PROVISION_EXAMPLES: &str = "\
Examples:
  abidectl provision --replication 2 --num-partitions 24
  abidectl provision --from-backup s3://bucket/prefix --paused";

pub(super) const NODES_EXAMPLES: &str = "\
Examples:
  abidectl nodes drain node3 --wait
  abidectl nodes remove node3";

pub(super) const PARTITIONS_EXAMPLES: &str = "\
Examples:
  abidectl partitions list --replicas
  abidectl partitions locate order-17
  abidectl partitions move 0-3 --to node2";

pub(super) const CONFIG_EXAMPLES: &str = "\
Examples:
  abidectl config set --replication 2 --wait
  abidectl config set --replication \"{zone: 3, node: 3}\" --dry-run";

pub(super) const LOG_FILTER_EXAMPLES: &str = "\
Examples:
  abidectl log-filter set info,abide_processor=debug --node N2
  abidectl log-filter reset";

pub(super) const ACCESS_EXAMPLES: &str = "\
Examples:
  abidectl access ca init --cluster-name prod
  abidectl access ca issue node1 --host node1.example.com,10.0.0.1
  abidectl access token create shop --grant \"caller on Checkout\"";

pub(super) const BACKUP_EXAMPLES: &str = "\
Examples:
  abidectl backup create --to s3://bucket/prefix
  abidectl backup restore --from s3://bucket/prefix --paused
  abidectl backup resume";

pub(super) const LOGS_EXAMPLES: &str = "\
Examples:
  abidectl logs describe 0
  abidectl logs dump 0 --from 1200 --limit 20";

pub(super) const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  abidectl completions bash > ~/.local/share/bash-completion/completions/abidectl";

pub(super) const RECOVER_NOTE: &str = "\
The command first shows which data remains and what could be lost. It always asks for confirmation,
even with `--yes`.";
