/* The places from which an auditor reads a message log: a live cluster, a backup directory or an
 * export bundle. All answer the queries of services/audit/audit.h.
 *
 * Nothing that a source returns is trusted; reader.h verifies it. The functions block, and a
 * source must be used from one thread. Unless noted otherwise they return 0 or one of:
 *
 *   ERR_UNAVAILABLE  no server responded in time, or a file cannot be read
 *   ERR_INVALID      the server rejected the credential or the request
 *   ERR_CLOSED       source_interrupt() was called
 *   ERR_TRUNCATED    the source claims that retention has deleted the object
 *   ERR_NOT_FOUND    the source does not have the object
 *   ERR_CORRUPT      the backup or bundle is malformed */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_SOURCE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_SOURCE_H

#include "base/proto/msglog.h"
#include "services/audit/audit.h"

#define SOURCE_SERVERS_MAX 16
#define SOURCE_PATIENCE_UNLIMITED UINT64_MAX

/* What a source reports about one shard. */
struct source_bounds {
	bool present;	  /* False if a bundle omits the shard. */
	uint64_t start;	  /* The first readable offset. */
	uint64_t end;	  /* The offset after the last record, whether signed or not. */
	uint64_t lamport; /* The shard's Lamport clock; live clusters only. */
	bool renewing; /* The shard has yet to sign the checkpoint that a signed cut asked for. */
};

/* A node's claim that it cannot read its replica of a shard. */
struct source_fault {
	uint32_t shard;
	uint16_t node;
	bool in_bucket;		     /* Otherwise the node's own files are at fault. */
	struct offset_range records; /* Empty if they are unknown. */
	char cause[ERR_MSG_MAX];
};

struct source {
	const struct source_ops *ops;
	const char *name; /* The first URL or the path, for messages. */
	bool live;
	uint8_t cluster[16];
	uint32_t shards;	      /* 1 to MSGLOG_SHARDS_MAX. source_refresh() can raise it. */
	struct source_bounds *bounds; /* One per shard, as of opening or source_refresh(). */
	uint64_t patience_ms;	      /* The time for which a live source retries one operation. */
	uint64_t bounds_ms;	      /* The monotonic time at which a live source read `bounds`. */
	/* Set when patience_ms has run out in a wait for a checkpoint, or in the retries of a
	 * request. Until source_begin_pass(), later operations then do not wait for the same cause,
	 * so that the time limit does not multiply by the number of shards. */
	bool checkpoint_timed_out, request_timed_out;
};

/* The strings must outlive the source. */
struct source_live_config {
	const char *servers[SOURCE_SERVERS_MAX]; /* http://, https://, ws:// or wss:// URLs. */
	unsigned n_servers;
	/* The path of a file with the line NAME:SECRET. If NULL, only heads, signer sets and
	 * proofs are available, and the bounds are those of the latest checkpoints. */
	const char *credential;
	const char *ca; /* The path of a private CA certificate, or NULL. */
	uint64_t patience_ms;
	/* Optional. Called with the cause when an operation has been failing for a few seconds. */
	void (*on_outage)(const char *cause);
};

/* Open a source, which the caller passes to source_close(). source_open_live() returns ERR_FORMAT
 * for an unusable URL or credential file, and source_open_bundle() for another kind of file. */
int source_open_live(struct source **out, const struct source_live_config *config, struct err *e);
int source_open_backup(struct source **out, const char *dir, struct err *e);
int source_open_bundle(struct source **out, const char *path, struct err *e);
/* Accepts NULL. */
void source_close(struct source *s);

/* A read from a source. services/audit/audit.tbl describes the responses. */
struct audit_request {
	enum {
		AUDIT_Q_HEAD,
		AUDIT_Q_SIGNERS,
		AUDIT_Q_RECORDS,
		AUDIT_Q_HASHES,
		AUDIT_Q_INCLUSION,
		AUDIT_Q_CONSISTENCY,
		AUDIT_Q_FIND_TIME,
		AUDIT_Q_PERMANENT,
		AUDIT_Q_ACCOUNT, /* Live sources only; see docs/reference/audit-api.md. */
	} op;
	uint64_t from; /* where the read starts: a version, an offset, a subtree or a time */
	uint64_t size; /* of the tree to which a proof refers */
	uint32_t count, max_bytes;
	uint8_t level;
	uint16_t
		node; /* whose replica a live source reads records and hashes from; 0: the leader */
	uint64_t account;
	bool permanent; /* AUDIT_Q_ACCOUNT searches the permanent records, and not the others. */
};

/* Replaces `out` with the response to a query. The response to
 * AUDIT_Q_FIND_TIME is the offset as a u64, and a page may exceed max_bytes. A live source retries
 * on all servers while they are unreachable, busy or without a leader. */
int source_query(struct source *s, uint32_t shard, const struct audit_request *request,
		 struct buf *out, struct err *e);

/* Announces the shard's next AUDIT_Q_RECORDS, which a live source then starts to download. */
void source_prefetch(struct source *s, uint32_t shard, const struct audit_request *request);

/* Updates s->bounds. If `cut` is not NULL, it receives a Lamport timestamp such that every record
 * up to that timestamp is below its shard's end; this writes to the shards of a live cluster. For
 * other sources the bounds never change, and *cut is UINT64_MAX. */
int source_refresh(struct source *s, uint64_t *cut, struct err *e);

/* Replaces `out` with the source's signed cut (services/audit/cut.h), or empties it if a backup or
 * bundle has none. A live cluster takes a new cut, which writes to every shard. This function then
 * waits briefly for their new checkpoints, and updates s->bounds. */
int source_read_signed_cut(struct source *s, struct buf *out, struct err *e);

/* Restores the full patience, for a caller that reads the shards again after a timeout. */
void source_begin_pass(struct source *s);

/* Commits the offset of a consumer group, which holds retention back. Live sources only. */
int source_commit(struct source *s, uint32_t shard, const char *group, uint64_t offset,
		  struct err *e);

/* Sets *account to the account that has a phone number (E.164), or to 0. Live sources only. */
int source_find_number(struct source *s, const char *number, uint64_t *account, struct err *e);

/* Removes the oldest fault that a live source has met in the shard, or returns false. A retry may
 * have succeeded since. The source keeps one fault of each replica until it is taken. */
bool source_take_fault(struct source *s, uint32_t shard, struct source_fault *out);

/* Verifies the checksum of a shard that is present in a bundle. This detects accidental damage to
 * the hashes and signatures that the reader did not need. Returns 0 for other sources. */
int source_verify_checksum(struct source *s, uint32_t shard, struct err *e);

/* Makes all waits of all sources end with ERR_CLOSED. It is async-signal-safe. */
void source_interrupt(void);
bool source_interrupted(void);
/* Sleeps. Returns 0, or ERR_CLOSED as soon as source_interrupt() is called. */
int source_sleep(uint64_t ms, struct err *e);

/* The implementation of a source. `prefetch`, `refresh` and `commit` are for live sources, and
 * `verify_checksum` is optional. */
struct source_ops {
	int (*query)(struct source *s, uint32_t shard, const struct audit_request *request,
		     struct buf *out, struct err *e);
	void (*prefetch)(struct source *s, uint32_t shard, const struct audit_request *request);
	int (*refresh)(struct source *s, uint64_t *cut, struct err *e);
	int (*commit)(struct source *s, uint32_t shard, const char *group, uint64_t offset,
		      struct err *e);
	int (*read_signed_cut)(struct source *s, struct buf *out, struct err *e);
	void (*close)(struct source *s);
	int (*verify_checksum)(struct source *s, uint32_t shard, struct err *e);
};

#endif
