/* The options and the setup that the commands of quipu-audit share. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_TOOL_H
#define QUIPU_TOOLS_QUIPU_AUDIT_TOOL_H

#include "tools/lib/cli.h"
#include "tools/quipu-audit/filter.h"
#include "tools/quipu-audit/format.h"
#include "tools/quipu-audit/reader/reader.h"

#define ALL_SHARDS UINT32_MAX

/* Exit statuses. */
enum {
	AUDIT_OK = 0,
	AUDIT_FAILED = 1,
	AUDIT_USAGE = CLI_EXIT_USAGE, /* Also for an unusable local file. */
	AUDIT_UNAVAILABLE = 3,
	AUDIT_NEW_EPOCH = 4,
	AUDIT_INCOMPLETE = 5,
	AUDIT_NOT_ERASED = 6,
	AUDIT_INTERRUPTED = 130,
	AUDIT_BROKEN_PIPE = 141,
};

/* The IDs of the options that tool_open() uses, for cli_command.options. */
#define SOURCE_OPTIONS "server credential ca backup bundle trust timeout"

struct replay_options {
	struct filter filter;
	uint64_t from, to; /* `to` is exclusive, and UINT64_MAX by default */
	enum format format;
	bool payload;
	const char *consumer;
};

struct verify_options {
	const char *history, *report, *compare; /* paths, or NULL */
	uint32_t interval_s;
	uint64_t erasure_deadline_s;
	uint64_t certify; /* the account of `certify`, or 0 */
	bool follow, replicas;
};

struct proof_options {
	uint64_t offset; /* FINDING_NO_OFFSET by default */
	const char *message_id, *signers_dir;
};

struct report_options {
	const char *save; /* a path, or NULL */
	bool all, scan;
};

struct tool {
	/* The command line. */
	int argc;
	char **argv;
	struct source_live_config live;
	const char *backup, *bundle, *trust_path, *state_path;
	uint32_t timeout_s;
	uint32_t shard; /* or ALL_SHARDS */
	bool accept_epoch, follow, json, quiet;
	struct replay_options replay;
	struct verify_options verify;
	struct proof_options proof;
	struct report_options report;
	bool public_only; /* The command reads no records, so --server needs no credential. */

	/* Set by tool_open(). */
	struct msglog_trust trust;
	uint8_t trust_sha256[SHA256_LEN];
	uint32_t trust_file_shards; /* trust.shards before it was extended */
	struct audit_state state;   /* Empty without --state. */
	struct source *source;
	uint64_t opened_ms; /* Unix time */
	/* The range that --shard selects. Without the option, tool_add_shards() extends it. */
	uint32_t first_shard, end_shard;

	/* Set by tool_read_cut(). Without a cut, n_shards is 0 and the text is empty. */
	struct audit_cut cut;
	struct buf cut_text;
};

/* Loads the trust file and the state file, and opens the source. Returns AUDIT_OK, or prints the
 * error and returns the exit status. main() calls tool_close(). */
int tool_open(struct tool *t);
void tool_close(struct tool *t);
/* The first step of tool_open(), for a command that needs no source, or not yet. */
int tool_load_trust(struct tool *t);

/* Reads and verifies the source's signed cut; see source_read_signed_cut(). --shard needs none.
 * Returns false with the cause in *f. */
bool tool_read_cut(struct tool *t, struct finding *f);

/* Extends the trust, the state and the selected range by the shards that were added to the cluster.
 * Call it before reading a shard that the trust file lacks, and after reading shard 0.
 *
 * signed_shards is the shard count in a verified signer set, or 0. A source that has fewer shards
 * than that set or t->cut is incomplete. The chain of shard 0 must continue the set in t->state,
 * which excludes retired keys. Returns false with the cause in *f. */
bool tool_add_shards(struct tool *t, uint32_t signed_shards, struct finding *f);
/* Calls tool_open() and tool_add_shards(), and returns like the former. */
int tool_open_all(struct tool *t);

/* Checks that the file of --ca, if any, has a certificate. Returns like tool_open(). */
int tool_check_ca(const struct tool *t);

/* Initializes a reader with the shard's saved state and --accept-epoch. */
void tool_reader_init(struct tool *t, struct reader *r, uint32_t shard);
/* After reader_update(), prints a notice about an accepted epoch or an unsigned tail. */
void tool_report_update(const struct reader *r);

/* Returns true if a gap may contain records that the command was asked for: those from --since on,
 * or without that option, those from offset `unread` on. If so, describes the gap in `text`. */
bool tool_misses_records(const struct tool *t, struct gap gap, uint64_t unread,
			 char text[ERR_MSG_MAX]);

/* Returns the Unix time in seconds up to which the source is complete, given the least
 * reader_complete_s() of the selected shards. The gateway dates the cut, so the replicas'
 * timestamps are what limits a dishonest gateway. */
uint64_t tool_complete_s(const struct tool *t, uint64_t signed_s);

/* Returns true if a period reaches beyond complete_s, and if so, states that in `text`. A bound of
 * 0 is open. */
bool tool_period_exceeds(uint64_t since_ms, uint64_t until_ms, uint64_t complete_s,
			 char text[ERR_MSG_MAX]);
/* The same for --since and --until, which may be in the future of a cluster whose signed cut is
 * current. */
bool tool_ends_early(const struct tool *t, uint64_t complete_s, char text[ERR_MSG_MAX]);

/* Prints where a source ends, if that is too early for --since or --until, or if it is a backup or
 * bundle. signed_s is as for tool_complete_s(). Returns AUDIT_INCOMPLETE or AUDIT_OK. */
int tool_report_end(const struct tool *t, uint64_t signed_s);

/* Prints "quipu-audit: " and one line to stderr, without control characters. Returns `status`. */
int tool_report(int status, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Print a finding, or an error of a source, and return its exit status. */
int tool_report_finding(const struct finding *f);
int tool_report_source_error(const struct err *e);

/* The commands, which return the exit status. */
int cmd_replay(struct tool *t);
int cmd_verify(struct tool *t);
int cmd_certify(struct tool *t);
int cmd_export(struct tool *t);
int cmd_prove(struct tool *t);
int cmd_check_proof(struct tool *t);
int cmd_report(struct tool *t);
int cmd_check_report(struct tool *t);
int cmd_keys(struct tool *t);

#endif
