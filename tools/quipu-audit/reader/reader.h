/* Reads one shard for quipu-audit from an untrusted source, and returns only records that are
 * proven to be under a checkpoint that the trust file accepts.
 *
 *   reader_init(&r, source, &trust, shard, &state.shard[shard]);
 *   if (reader_update(&r, source->bounds[shard].end))
 *           return report(&r.finding);
 *   while ((event = reader_next(&r, &record)) > READER_END)
 *           ...
 *
 * The functions block. Those that fail describe the failure in r->finding. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_READER_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_READER_H

#include "log/record.h"
#include "services/audit/cut.h"
#include "tools/quipu-audit/reader/source.h"
#include "tools/quipu-audit/reader/state.h"

enum finding_class {
	FINDING_NONE,
	/* These are no evidence of tampering. */
	FINDING_UNAVAILABLE, /* The source did not provide the data, or refused to. */
	FINDING_INTERRUPTED, /* source_interrupt() was called. */
	FINDING_EPOCH,	     /* The cluster was restored after the previous checkpoint. */
	/* These fail the audit. */
	FINDING_MALFORMED, /* A backup, bundle or record cannot be decoded. */
	FINDING_SIGNERS,   /* The signer set is not on the trusted chain. */
	FINDING_SIGNATURE, /* The checkpoint lacks the required signatures. */
	FINDING_WITNESS,   /* The checkpoint lacks the required witness cosignatures. */
	FINDING_ROLLBACK,  /* The log is older than a checkpoint that was verified before. */
	FINDING_FORK,	   /* The log does not extend a checkpoint that was verified before. */
	FINDING_CUT,	   /* The log is older than the source's signed cut, or differs from it. */
	FINDING_CHANGED,   /* The record at `offset` differs from the signed one. */
	FINDING_DROPPED,   /* The record at `offset` is missing. */
	FINDING_INSERTED,  /* The record at `offset` is an addition. */
	FINDING_SWAPPED,   /* The record at `offset` has changed places with a later one. */
	/* The stored hashes do not match the checkpoint either, so the change cannot be located
	 * exactly. `offset` is the first record that cannot be proven. */
	FINDING_TREE,
	FINDING_ORDER, /* The signed record at `offset` does not advance the Lamport clock. */
};

#define FINDING_NO_OFFSET UINT64_MAX

struct finding {
	enum finding_class class;
	uint32_t shard;
	uint64_t offset;	   /* The first bad offset, or FINDING_NO_OFFSET. */
	char message[ERR_MSG_MAX]; /* The cause, without the shard and the offset. */
};

/* Returns the name of a class in lowercase, such as "changed". */
const char *finding_name(enum finding_class class);

static inline bool finding_is_tampering(enum finding_class class)
{
	return class >= FINDING_MALFORMED;
}

/* The offsets [first, end), which the source reports as deleted by retention. */
struct gap {
	uint64_t first, end;
	/* None of them has a later Unix time. Only verified records lower this from UINT64_MAX: the
	 * one after the gap, and the RECORD_TRIM that has deleted its end. */
	uint64_t newest_ms;
	/* So many records at its end are permanent and have been read, so they are not missing. */
	uint64_t n_permanent;
	uint64_t permanent_end; /* The end of the permanent records that were read, or 0. */
};

struct reader {
	/* The caller may change these after reader_init(). */
	bool accept_epoch;   /* Continue after a restore; see reader_update(). */
	bool read_permanent; /* Return READER_PERMANENT too. */
	size_t page_bytes;   /* The memory to use for a page; AUDIT_PAGE_BYTES_MAX by default. */
	uint64_t stop;	     /* reader_next() ends before this offset; UINT64_MAX by default. */
	uint16_t node; /* Read the records from this node's replica, and not from the leader. */

	/* The remaining fields are read-only. */
	struct source *source;
	const struct msglog_trust *trust;
	uint32_t shard;
	struct shard_state state; /* To be saved; state.next follows reader_next(). */
	struct finding finding;

	/* Set by reader_update(). */
	struct msglog_signers signers;
	struct msglog_checkpoint checkpoint;
	struct buf head; /* The encoded struct audit_head, which has the checkpoint's text. */
	/* The end of the verifiable records: the size of the checkpoint, or that of the witnessed
	 * one if the trust file requires witnesses. Later records are the unsigned tail. */
	uint64_t end;
	bool new_epoch; /* This update accepted a restore. */
	bool rewound;	/* The restore lost verified records, so state.next was reset to 0. */

	/* The encoded head that reader_update() rejected last. After FINDING_ROLLBACK or
	 * FINDING_FORK it is well-formed, and is the evidence. */
	struct buf rejected_head;

	struct gap gap;	     /* That of the latest READER_GAP since reader_seek(), or zeros. */
	const uint8_t *leaf; /* Set with READER_RECORD: the record's leaf hash. */
	struct bytes permanent_page; /* Set with READER_PERMANENT: the record with its proof. */

	/* Private. */
	uint64_t newest_ms;   /* The time of the last READER_RECORD. */
	uint64_t witnessed_s; /* The replicas' timestamp of the witnessed checkpoint, or 0. */
	struct buf page, leaves;
	struct audit_page records;
	uint32_t n_verified;
	size_t record_bytes;
	struct finding pending;
	uint64_t permanent_next; /* The rest of the gap has yet to be searched. */
	uint64_t permanent_run;	 /* The consecutive permanent records before that offset. */
	struct buf permanent_pages;
	struct cursor permanent_rest;
};

/* `previous` is the state of an earlier run, or NULL. Reading starts at previous->next, or at 0.
 * `source` and `trust` must outlive the reader, and both must include `shard`. */
void reader_init(struct reader *r, struct source *source, const struct msglog_trust *trust,
		 uint32_t shard, const struct shard_state *previous);
void reader_release(struct reader *r);

/* Obtains the latest checkpoint, verifies its signer chain and signatures, and proves that it
 * extends the previous one. On a live source, waits until r->end is at least `min_end`. The
 * shards share the time limit of that wait (see struct source), but each is tried at least once.
 *
 * A checkpoint of a later epoch than the previous one is FINDING_EPOCH, unless r->accept_epoch is
 * set. Returns FINDING_NONE or the class of r->finding. */
enum finding_class reader_update(struct reader *r, uint64_t min_end);

/* Adds to `trust` the shards that were added after it was written, until it has at least `shards`.
 * `r` must read shard 0 with the same `trust`. On a live source, waits for that shard to pin them.
 * Returns like reader_update(), which it calls. */
enum finding_class reader_extend_trust(struct reader *r, struct msglog_trust *trust,
				       uint32_t shards);

/* Proves that the verifiable records include the shard's part of `cut`. Requires a successful
 * reader_update(). Returns FINDING_NONE or the class of r->finding. */
enum finding_class reader_check_cut(struct reader *r, const struct audit_cut *cut);

/* Returns the Unix time in seconds before which the verifiable records lack none of the shard's.
 * While witnesses lag behind the checkpoint, that is the time of the witnessed checkpoint or of the
 * last record that was read, and 0 if neither is known. */
uint64_t reader_complete_s(const struct reader *r);

/* Obtains and verifies an earlier signer set, or the current one. Requires a successful
 * reader_update(). Returns FINDING_NONE or the class of r->finding. */
enum finding_class reader_get_signers(struct reader *r, uint64_t version,
				      struct msglog_signers *set);

/* Makes reader_next() continue at `offset`. */
void reader_seek(struct reader *r, uint64_t offset);
/* Like reader_seek(), but takes all earlier offsets as r->gap. */
void reader_seek_after_gap(struct reader *r, uint64_t offset);

/* Lets a live source start to download the next page, for a caller that reads several shards. */
void reader_prefetch(const struct reader *r);

enum reader_event {
	READER_FAILED = -1, /* See r->finding. All records before its offset have been returned. */
	READER_END = 0,	    /* state.next has reached r->end or r->stop. */
	READER_RECORD = 1,
	/* The source reports that retention has deleted some records.
	 * The reader does not check this claim. */
	READER_GAP = 2,
	/* A proven permanent record (consensus/fsm/permanent.h) in r->gap. These follow READER_GAP
	 * in order. The reader does not check that none is omitted. */
	READER_PERMANENT = 3,
};

/* Returns the next event. *record and r->leaf point into the reader, until the next call of
 * reader_next() or reader_seek(). Requires a successful reader_update(). */
enum reader_event reader_next(struct reader *r, struct record *record);

#endif
