/* The command handlers of quipuctl. Each is named after its command, which commands.c documents. */
#ifndef QUIPU_TOOLS_QUIPUCTL_COMMANDS_H
#define QUIPU_TOOLS_QUIPUCTL_COMMANDS_H

#include "tools/quipuctl/ctl.h"

extern const struct cli_program ctl_program;
extern const struct cli_option ctl_options[];

/* Runs a command, prints its result or error, and returns the exit status. The parser has already
 * checked the number of arguments in c->args against the command's synopsis. */
typedef int ctl_handler(struct ctl *c);

/* Monitoring */
int ctl_status(struct ctl *c);
int ctl_cluster_status(struct ctl *c); /* ctl_status() for several nodes */
int ctl_workers(struct ctl *c);
int ctl_doctor(struct ctl *c);
int ctl_top(struct ctl *c);
int ctl_stats(struct ctl *c);
int ctl_nodes(struct ctl *c);
int ctl_shards(struct ctl *c);

/* Cluster management */
int ctl_node_list(struct ctl *c);
int ctl_node_add(struct ctl *c);
int ctl_node_cordon(struct ctl *c);
int ctl_node_uncordon(struct ctl *c);
int ctl_node_drain(struct ctl *c);
int ctl_node_undrain(struct ctl *c);
int ctl_node_decommission(struct ctl *c);
int ctl_node_replace(struct ctl *c);
int ctl_node_forget(struct ctl *c);
int ctl_shard_list(struct ctl *c);
int ctl_shard_replicas(struct ctl *c);
int ctl_shard_move(struct ctl *c);
int ctl_shard_split(struct ctl *c);
int ctl_slots_list(struct ctl *c);
int ctl_slots_find(struct ctl *c);
int ctl_slots_move(struct ctl *c);
int ctl_slots_status(struct ctl *c);
int ctl_slots_cancel(struct ctl *c);
int ctl_leaders(struct ctl *c);
int ctl_leaders_balance(struct ctl *c);
int ctl_transfer(struct ctl *c);
int ctl_feature_status(struct ctl *c);
int ctl_feature_raise(struct ctl *c);

/* The signed message log */
int ctl_audit_status(struct ctl *c);
int ctl_audit_trust(struct ctl *c);
int ctl_audit_keys(struct ctl *c);
int ctl_audit_rotate_key(struct ctl *c);
/* Waits a few seconds for signed checkpoints of all records that exist now. Returns the number of
 * shards that still lack one, or 0 if the node cannot report checkpoints. */
size_t ctl_await_checkpoints(struct ctl *c);

/* Node operation */
int ctl_config(struct ctl *c);
int ctl_config_check(struct ctl *c);
int ctl_reload(struct ctl *c);
int ctl_drain(struct ctl *c);
int ctl_clock_status(struct ctl *c);
int ctl_clock_accept(struct ctl *c);

/* Users */
int ctl_invite(struct ctl *c);
int ctl_introduce(struct ctl *c);
int ctl_account_add(struct ctl *c);
int ctl_account_show(struct ctl *c);
int ctl_account_hold(struct ctl *c);
int ctl_account_erase(struct ctl *c);
int ctl_device_add(struct ctl *c);
int ctl_device_remove(struct ctl *c);
int ctl_device_replace(struct ctl *c);
int ctl_token(struct ctl *c);

/* Services */
int ctl_retention_status(struct ctl *c);
int ctl_retention_ttl(struct ctl *c);
int ctl_retention_minimum(struct ctl *c);
int ctl_retention_consumer_hold(struct ctl *c);
int ctl_auditor_grant(struct ctl *c);
int ctl_auditor_revoke(struct ctl *c);
int ctl_auditor_list(struct ctl *c);
int ctl_consumers(struct ctl *c);
int ctl_consumers_show(struct ctl *c);
int ctl_consumers_seek(struct ctl *c);
int ctl_consumers_pause(struct ctl *c);
int ctl_consumers_resume(struct ctl *c);
int ctl_consumers_delete(struct ctl *c);
int ctl_media_status(struct ctl *c);
int ctl_media_gc(struct ctl *c);
int ctl_media_verify(struct ctl *c);
int ctl_media_stuck(struct ctl *c);
int ctl_media_retry(struct ctl *c);
int ctl_push_status(struct ctl *c);
int ctl_push_abandoned(struct ctl *c);
int ctl_push_retry(struct ctl *c);
int ctl_push_test(struct ctl *c);

/* Backup and repair */
int ctl_backup(struct ctl *c);
int ctl_backup_verify(struct ctl *c);
int ctl_backup_download(struct ctl *c);
int ctl_backup_keygen(struct ctl *c);
int ctl_restore(struct ctl *c);
int ctl_scrub(struct ctl *c);
int ctl_scrub_status(struct ctl *c);
int ctl_verify(struct ctl *c);
int ctl_repair(struct ctl *c);
int ctl_unsafe_recover(struct ctl *c);
int ctl_unsafe_recover_acknowledge(struct ctl *c);

/* Setup, certificates and keys */
int ctl_cluster_init(struct ctl *c);
int ctl_context_add(struct ctl *c);
int ctl_context_use(struct ctl *c);
int ctl_context_list(struct ctl *c);
int ctl_context_remove(struct ctl *c);
int ctl_ca_init(struct ctl *c);
int ctl_ca_issue_node(struct ctl *c);
int ctl_ca_issue_worker(struct ctl *c);
int ctl_ca_issue_admin(struct ctl *c);
int ctl_ca_issue_viewer(struct ctl *c);
int ctl_ca_issue_gateway(struct ctl *c);
int ctl_ca_rotate_begin(struct ctl *c);
int ctl_ca_rotate_switch(struct ctl *c);
int ctl_ca_rotate_finish(struct ctl *c);
int ctl_ca_show(struct ctl *c);
int ctl_token_keys_add(struct ctl *c);
int ctl_token_keys_switch(struct ctl *c);
int ctl_token_keys_retire(struct ctl *c);

#endif
