/* quipu-audit: replays and verifies a cluster's logs without trusting its operator. This file has
 * the command line. The verification itself is in reader/ and verify/. */
#include "base/os/process.h"
#include "tools/lib/duration.h"
#include "tools/quipu-audit/tool.h"

#include <string.h>

#define TIMEOUT_DEFAULT_S 60
#define INTERVAL_DEFAULT_S 10
#define ERASURE_DEADLINE_DEFAULT_S 86400

typedef int (*command_fn)(struct tool *t);
#define RUN(fn) CLI_HANDLER(command_fn, fn)

static int add_server(void *settings, const char *value, struct err *e)
{
	struct source_live_config *live = &((struct tool *)settings)->live;

	if (live->n_servers == SOURCE_SERVERS_MAX)
		return err_set(e, ERR_INVALID, "at most %d servers are allowed",
			       SOURCE_SERVERS_MAX);
	live->servers[live->n_servers++] = value;
	return 0;
}

static struct filter *filter_of(void *settings)
{
	return &((struct tool *)settings)->replay.filter;
}

static int add_account(void *settings, const char *value, struct err *e)
{
	return filter_add_id(filter_of(settings), value, false, e);
}

static int add_group(void *settings, const char *value, struct err *e)
{
	return filter_add_id(filter_of(settings), value, true, e);
}

static int add_kinds(void *settings, const char *value, struct err *e)
{
	return filter_add_kinds(filter_of(settings), value, e);
}

static int set_since(void *settings, const char *value, struct err *e)
{
	return filter_parse_time(&filter_of(settings)->since_ms, value, e);
}

static int set_until(void *settings, const char *value, struct err *e)
{
	return filter_parse_time(&filter_of(settings)->until_ms, value, e);
}

static int set_erasure_deadline(void *settings, const char *value, struct err *e)
{
	if (duration_parse(value, &((struct tool *)settings)->verify.erasure_deadline_s))
		return 0;
	return err_set(e, ERR_INVALID, "expected a duration such as 90m, 12h or 30d");
}

static int set_format(void *settings, const char *value, struct err *e)
{
	static const char *const names[] = { [FORMAT_TABLE] = "table",
					     [FORMAT_JSONL] = "jsonl",
					     [FORMAT_CSV] = "csv" };

	for (enum format f = FORMAT_TABLE; f <= FORMAT_CSV; f++) {
		if (strcmp(value, names[f]))
			continue;
		((struct tool *)settings)->replay.format = f;
		return 0;
	}
	return err_set(e, ERR_INVALID, "expected table, jsonl or csv");
}

static const struct cli_option options[] = {
	{ "server", 's', "URL",
	  "Read from the cluster at https://HOST:PORT or http://HOST:PORT. Repeat the option to "
	  "name other gateways, which are used when one fails.",
	  CLI_CUSTOM(add_server) },
	{ "credential", 'c', "FILE", "The auditor credential for --server: one line, NAME:SECRET.",
	  CLI_STRING(struct tool, live.credential) },
	{ "ca", 0, "FILE", "CA certificate for verifying the gateways.",
	  CLI_STRING(struct tool, live.ca) },
	{ "backup", 0, "DIR", "Read from a directory that `quipuctl backup` wrote.",
	  CLI_STRING(struct tool, backup) },
	{ "bundle", 0, "FILE", "Read from a file that `quipu-audit export` wrote.",
	  CLI_STRING(struct tool, bundle) },
	{ "trust", 't', "FILE",
	  "The cluster's public keys, from `quipuctl audit trust`. This option is required.",
	  CLI_STRING(struct tool, trust_path) },
	{ "timeout", 0, "SECONDS",
	  "Give up when the cluster has been unavailable, or its newest records unsigned, for this "
	  "time. The limit applies to all shards together. The default is 60.",
	  CLI_NUMBER(struct tool, timeout_s, 1, 86400) },
	{ "shard", 0, "N", "Read only this shard.",
	  CLI_NUMBER(struct tool, shard, 0, MSGLOG_SHARDS_MAX - 1) },
	{ "state", 0, "FILE",
	  "Verify that the log has only been appended to since the audit that wrote FILE, "
	  "then save its signing key, size and root hash there.",
	  CLI_STRING(struct tool, state_path) },
	{ "accept-epoch", 0, NULL,
	  "Continue although the cluster has been restored from a backup, which may have lost "
	  "records that were already verified.",
	  CLI_FLAG(struct tool, accept_epoch) },
	{ "state", 0, "FILE",
	  "Continue after the last record of the replay that wrote FILE, verify that the logs have "
	  "only been appended to since, and keep saving the position there. After a crash, "
	  "the next run can repeat records. It skips those that a filter excluded, and those that "
	  "were written to a pipe even if its reader did not process them. A resumed run omits "
	  "the CSV header.",
	  .id = "replay-state", CLI_STRING(struct tool, state_path) },
	{ "state", 0, "FILE",
	  "Verify that the logs have only been appended to since the audit that wrote FILE, and "
	  "omit the hashes of deleted records that this audit covered. FILE is not modified.",
	  .id = "export-state", CLI_STRING(struct tool, state_path) },
	{ "account", 0, "ID",
	  "Print the records that this account sent or received. ID has 16 hex digits. With "
	  "several --account and --group options, a record has to match one of them.",
	  CLI_CUSTOM(add_account) },
	{ "group", 0, "ID",
	  "Print the messages and changes of this group, without the copies for its members.",
	  CLI_CUSTOM(add_group) },
	{ "kind", 0, "KIND,...",
	  "Print only these kinds of record: message, receipt, directory, erase, trim, redact, "
	  "operator, signers, hold, erase-deferred, erase-committed or attestation.",
	  CLI_CUSTOM(add_kinds) },
	{ "moved", 0, NULL,
	  "Print only the copies that slot moves have appended to their target shards. Without "
	  "this option they are verified but not printed, so that each message appears once.",
	  CLI_FLAG(struct tool, replay.filter.moved) },
	{ "since", 0, "TIME",
	  "Print the records from this time on. TIME is a date or time such as 2030-01-31 or "
	  "2030-01-31T09:30:00+01:00, in UTC by default, or an age such as 45s, 90m, 12h or 7d.",
	  CLI_CUSTOM(set_since) },
	{ "since", 0, "TIME",
	  "Exit with status 5 only if retention has deleted records from this time on, or if the "
	  "source ends before it. The default is any record that the audit of --state has not "
	  "read. TIME is as for replay.",
	  .id = "period-since", CLI_CUSTOM(set_since) },
	{ "until", 0, "TIME",
	  "Print the records before this time. The log is still read to its end, because the "
	  "correction of a clock can make times decrease.",
	  CLI_CUSTOM(set_until) },
	{ "from", 0, "OFFSET", "Start at this offset of --shard.",
	  CLI_NUMBER(struct tool, replay.from, 0, TLOG_SIZE_MAX) },
	{ "to", 0, "OFFSET", "Stop before this offset of --shard.",
	  CLI_NUMBER(struct tool, replay.to, 0, TLOG_SIZE_MAX) },
	{ "format", 0, "FORMAT", "Print a table (the default), jsonl (JSON Lines) or csv.",
	  CLI_CUSTOM(set_format) },
	{ "payload", 0, NULL, "Include each payload in base64. Messages are encrypted end to end.",
	  CLI_FLAG(struct tool, replay.payload) },
	{ "follow", 'f', NULL,
	  "Print new records as soon as they are signed, until interrupted. Once connected, wait "
	  "for an unavailable cluster without a time limit.",
	  CLI_FLAG(struct tool, follow) },
	{ "consumer", 0, "NAME",
	  "Commit the position as the consumer group NAME, so that retention waits for this "
	  "replay. Use --state to resume from that position.",
	  CLI_STRING(struct tool, replay.consumer) },
	{ "state", 0, "FILE",
	  "Verify that the logs extend the checkpoints in FILE, then save the new ones there. FILE "
	  "does not change after a failure; conflicting checkpoints are saved next to it.",
	  .id = "verify-state", CLI_STRING(struct tool, verify.history) },
	{ "report", 0, "FILE", "Also write the result as a self-contained HTML page.",
	  CLI_STRING(struct tool, verify.report) },
	{ "compare", 0, "SOURCE",
	  "If the stored hashes were forged along with the records, find the first changed offset "
	  "by comparison with this intact backup, bundle or URL.",
	  CLI_STRING(struct tool, verify.compare) },
	{ "follow", 'f', NULL,
	  "Keep verifying new records until a check fails or the command is interrupted.",
	  .id = "verify-follow", CLI_FLAG(struct tool, verify.follow) },
	{ "replicas", 0, NULL,
	  "Also read every shard from each node that signs it, and name the nodes that differ.",
	  CLI_FLAG(struct tool, verify.replicas) },
	{ "erasure-deadline", 0, "DURATION",
	  "An erasure is overdue if it is not complete this long after it, or after the release of "
	  "a hold that deferred it. The default is 1d.",
	  CLI_CUSTOM(set_erasure_deadline) },
	{ "interval", 0, "SECONDS", "The pause between the passes of --follow. The default is 10.",
	  CLI_NUMBER(struct tool, verify.interval_s, 1, 86400) },
	{ "offset", 0, "OFFSET", "Prove the record at this offset of --shard.",
	  CLI_NUMBER(struct tool, proof.offset, 0, TLOG_SIZE_MAX) },
	{ "message-id", 0, "ID",
	  "Prove the first record with this message ID, which has 32 hex digits. The search reads "
	  "all shards, or --shard.",
	  CLI_STRING(struct tool, proof.message_id) },
	{ "signers", 0, "DIR",
	  "Save the signer sets that the proof needs in DIR. Without a source, read them "
	  "from there.",
	  CLI_STRING(struct tool, proof.signers_dir) },
	{ "since", 0, "TIME", "The start of the period. TIME is as for replay.",
	  .id = "report-since", CLI_CUSTOM(set_since) },
	{ "until", 0, "TIME", "The end of the period, which is exclusive.", .id = "report-until",
	  CLI_CUSTOM(set_until) },
	{ "all", 0, NULL,
	  "Also list receipts, keys, edits, reactions, call signals and other control records.",
	  CLI_FLAG(struct tool, report.all) },
	{ "scan", 0, NULL,
	  "Read every record of the cluster instead of relying on its index. A backup or bundle is "
	  "always read in this way.",
	  CLI_FLAG(struct tool, report.scan) },
	{ "save", 0, "FILE",
	  "Also write an account bundle, from which check-report reproduces the report.",
	  CLI_STRING(struct tool, report.save) },
	{ "json", 0, NULL, "Print the result as one line of JSON.", CLI_FLAG(struct tool, json) },
	{ "quiet", 'q', NULL, "Print neither a progress bar nor a summary.",
	  CLI_FLAG(struct tool, quiet) },
	{ 0 },
};

static const struct cli_command commands[] = {
	{ "replay", "", "Print the verified records of the message log", RUN(cmd_replay),
	  .options = SOURCE_OPTIONS " shard account group kind moved since until from to format "
				    "payload follow replay-state consumer accept-epoch quiet",
	  .section = "Message log",
	  .description =
		  "A record is printed only after it has been proven to be under a signed "
		  "checkpoint. The shards are merged by Lamport timestamp, so a message follows "
		  "every message that its sender had seen.\n"
		  "A replay of a cluster includes all messages that were acknowledged before it "
		  "started. Records that are missing from the source, and records in a backup that "
		  "were not signed yet, are reported on standard error. Use `quipu-audit verify` "
		  "to check that each deletion was logged. The exit status is 5 if the selected "
		  "period or range may have had records that are missing, or if --since or "
		  "--until is after the end of a backup or bundle.",
	  .example = "quipu-audit replay -s https://chat.example.org -c auditor.cred -t trust.txt\n"
		     "quipu-audit replay --backup /backup -t trust.txt --kind operator --since 7d\n"
		     "quipu-audit replay -s https://chat.example.org -c auditor.cred -t trust.txt "
		     "--follow --state replay.state --format jsonl >>log.jsonl" },
	{ "verify", "", "Check that the message log has not been altered", RUN(cmd_verify),
	  .options = SOURCE_OPTIONS
	  " shard period-since verify-state accept-epoch replicas report compare "
	  "erasure-deadline verify-follow interval json quiet",
	  .description =
		  "Checks the signer sets and signatures, every readable record, and that the log "
		  "authorizes each missing record and payload. Without --shard, it checks all "
		  "shards against one signed cut, and each copy against its original. With "
		  "--state, it also detects a rollback, a fork and a restore. The result is the "
		  "time up to which the log is complete, or the first bad shard and "
		  "offset.\n"
		  "The exit status is 3 if a check was not possible: the source is unavailable, "
		  "the newest records of a cluster stay unsigned for --timeout, or a backup or "
		  "bundle is older than the state file. It is 4 after a restore, 5 if retention "
		  "has deleted records of the period or the source ends before it, and 6 if an "
		  "erasure is overdue.",
	  .example = "quipu-audit verify -s https://chat.example.org -c auditor.cred -t trust.txt "
		     "--state verify.state --report audit.html\n"
		     "quipu-audit verify --backup /backup -t trust.txt" },
	{ "certify", "ACCOUNT", "Print a certificate of an account's erasure", RUN(cmd_certify),
	  .options = SOURCE_OPTIONS " replicas json quiet",
	  .description =
		  "Verifies the whole log as `verify` does. If every replica has attested the "
		  "erasure before the signed cut, and no payload is left in the account's "
		  "inbox, prints what was destroyed and when, and what remains. "
		  "Otherwise the exit status is 6.",
	  .example = "quipu-audit certify 1f0c6a52d93be470 --bundle log.bundle -t trust.txt" },
	{ "report", "ACCOUNT|+NUMBER", "Report what an account sent and received", RUN(cmd_report),
	  .options = SOURCE_OPTIONS " report-since report-until all scan save report json",
	  .description =
		  "Lists each message of the period once, the account's devices and groups, and "
		  "what operators did to the account. Every listed record is verified, and the "
		  "report states how far it is proven to be complete. A phone number selects the "
		  "account that has it now, and requires --server.\n"
		  "The exit status is 5 if retention has deleted records that may be from the "
		  "period, or if --since or --until is after the time up to which the source is "
		  "complete.",
	  .example = "quipu-audit report +12025550142 -s https://chat.example.org -c auditor.cred "
		     "-t trust.txt --since 2030-03-01 --until 2030-04-01 --save march.account" },
	{ "check-report", "FILE", "Verify an account bundle and print its report",
	  RUN(cmd_check_report), .options = "trust report json",
	  .description = "FILE comes from `quipu-audit report --save`. The command needs only the "
			 "trust file, and lists the same records as that run. The exit status is 5 "
			 "if records are missing, or if the period had not ended at that time.",
	  .example = "quipu-audit check-report march.account -t trust.txt --report march.html" },
	{ "export", "FILE", "Write a bundle that can be verified offline", RUN(cmd_export),
	  .options = SOURCE_OPTIONS " shard period-since export-state accept-epoch quiet",
	  .description =
		  "The bundle has the verified records, a signed cut, the checkpoints, the signer "
		  "sets, and the hashes that locate a change and prove consistency with earlier "
		  "audits. Reading it with --bundle requires only a trust file.\n"
		  "FILE is replaced atomically. Only its owner may read it, because the records "
		  "show who wrote to whom.",
	  .example = "quipu-audit export -s https://chat.example.org -c auditor.cred -t trust.txt "
		     "log.bundle\n"
		     "quipu-audit replay --bundle log.bundle -t trust.txt" },
	{ "prove", "", "Print a proof that one record is in the log", RUN(cmd_prove),
	  .options = SOURCE_OPTIONS " shard offset message-id signers",
	  .description = "The proof is a text in the format of c2sp.org/tlog-proof. It reveals the "
			 "record's metadata and the hash of its payload, and no other record.",
	  .example = "quipu-audit prove --backup /backup -t trust.txt --shard 3 --offset 1207 "
		     "--signers signers >record.proof" },
	{ "check-proof", "FILE", "Verify a proof and print the proven record", RUN(cmd_check_proof),
	  .options = SOURCE_OPTIONS " signers json",
	  .description =
		  "FILE comes from `quipu-audit prove`, or from the server for a sender's own "
		  "message. With a source, the command also checks that the log still extends the "
		  "proof's checkpoint; --server needs no credential. Without one, it reads the "
		  "signers' keys from --signers and checks them against the trust file.",
	  .example =
		  "quipu-audit check-proof record.proof -t trust.txt -s https://chat.example.org\n"
		  "quipu-audit check-proof record.proof -t trust.txt --signers signers" },
	{ "keys", "GATEWAY...", "Verify the key transparency log", RUN(cmd_keys),
	  .options = "state ca json", .section = "Key transparency",
	  .description =
		  "The key log records every device list that an account has published, and "
		  "every account that a phone number has had. "
		  "This command downloads all entries, recomputes the Merkle roots and "
		  "compares them with the signed tree head. It needs no account.\n"
		  "GATEWAY is ws://HOST:PORT or wss://HOST:PORT. To detect rewritten "
		  "history, run the audit regularly with --state, on a machine that the "
		  "cluster's operator does not control. The first run trusts the signing key "
		  "that the server presents, and later runs require the same one.",
	  .example = "quipu-audit keys --state keys.state wss://chat.example.org:443" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-audit",
	.summary = "Replay and verify a cluster's logs",
	.description = "Each shard of the message log is a Merkle tree with checkpoints that a "
		       "majority of its replicas has signed. This program reads the log from a "
		       "cluster, a backup or an export bundle, and checks it against the public "
		       "keys in a trust file.",
	.exit_status = "0 Everything that was read passed verification.\n"
		       "1 A log failed verification.\n"
		       "2 The command line is invalid, or a local file is unusable.\n"
		       "3 A check was not possible, for example because the source is unavailable "
		       "or refused the credential.\n"
		       "4 The cluster has been restored from a backup; see --accept-epoch.\n"
		       "5 Requested records are missing from the source, because of retention or "
		       "because the source ends too early.\n"
		       "6 An erasure is overdue, or cannot be certified.\n"
		       "130 A signal stopped the command.\n"
		       "141 The reader of standard output closed it.",
	.options = options,
	.commands = commands,
};

int main(int argc, char **argv)
{
	struct tool t = { .timeout_s = TIMEOUT_DEFAULT_S,
			  .shard = ALL_SHARDS,
			  .replay.to = UINT64_MAX,
			  .verify.interval_s = INTERVAL_DEFAULT_S,
			  .verify.erasure_deadline_s = ERASURE_DEADLINE_DEFAULT_S,
			  .proof.offset = FINDING_NO_OFFSET };
	struct cli_call call;
	int status;

	process_init();
	call = cli_parse(&program, argc, argv, &t);
	t.argc = call.argc;
	t.argv = call.argv;
	status = tool_check_ca(&t);
	if (!status)
		status = ((command_fn)call.command->handler)(&t);
	tool_close(&t);
	return status;
}
