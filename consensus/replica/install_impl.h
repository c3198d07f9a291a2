/* State of snapshot installations, shared by the install*.c files. */
#ifndef QUIPU_CONSENSUS_REPLICA_INSTALL_IMPL_H
#define QUIPU_CONSENSUS_REPLICA_INSTALL_IMPL_H

#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/snapshot/snapshot.h"

/* The states are described in install.c. */
enum install_state { PREPARE, FETCH, CHECK, FREEZE, RECORD, SWAP, QUARANTINE };

struct install {
	struct shard *shard;
	struct node *node;
	enum install_state state;
	bool repair;   /* the snapshot replaces a corrupt replica */
	uint64_t peer; /* the sender */
	struct snap_manifest manifest;
	uint32_t generation; /* of the new shard directory */
	/* Download progress. The segment and index files, numbered from 1, are fetched first.
	 * File 0, which holds the shard's key-value rows, is fetched last. */
	uint32_t write_file, request_file; /* positions in that order */
	struct disk_file *out;		   /* the file being written */
	uint64_t size, written;		   /* bytes of that file */
	uint64_t request_file_size, request_offset;
	uint64_t bytes_in_flight;
	unsigned requests_in_flight;
	uint64_t started_ms, progress_ms; /* monotonic times of the start and last progress */
	uint64_t resent_ms;		  /* when the requests were last repeated */
	uint64_t queued_ms;		  /* when the sender last reported them as queued */
	uint64_t fetched;		  /* bytes downloaded */
	/* The helper thread job. */
	struct disk_work work;
	bool running, cancelled, done;
	/* Progress of the PREPARE state. Step 0 creates the directory, and step n reuses local
	 * files for segment n - 1. */
	uint32_t step;
	int status;
	struct err err;
	struct snap_check *check;
	uint32_t complete_segments; /* when the job was submitted */
	struct journal_req req;	    /* activates the new directory */
	unsigned quarantine_id;	    /* 0 if nothing was quarantined */
};

/* The files of a shard that are not its replica's. Each value includes the earlier ones. */
enum leftovers {
	LEFTOVERS_NONE,
	LEFTOVERS_OLD,	    /* earlier generations */
	LEFTOVERS_TRANSFER, /* an unfinished installation */
	LEFTOVERS_ALL,	    /* the quarantine */
};

/* The installer's state for one shard. */
struct install_slot {
	struct install *active;	      /* NULL if no installation is running */
	struct snap_removal *removal; /* NULL if no cleanup is running */
	uint64_t retry_ms;	      /* offers are ignored until this time */
	bool last_was_corrupt;	      /* if so, local segments are not reused */
	enum leftovers cleared;	      /* these are gone once `removal` has ended */
	uint64_t abandoned_ms;	      /* from this time on, an unfinished transfer is deleted */
	uint64_t removal_retry_ms;
};

#define DEFERRED_OFFERS_MAX 32

/* An offer that arrived while SNAPSHOT_INSTALLS_MAX installations were running. */
struct deferred_offer {
	struct snap_manifest manifest;
	uint64_t peer, received_ms;
};

struct installer {
	struct deferred_offer deferred[DEFERRED_OFFERS_MAX]; /* oldest first, one per shard */
	unsigned n_deferred;
	unsigned installs;  /* number of snapshot installations in progress */
	uint64_t installed; /* completed */
	uint64_t due_ms;
	uint32_t next_shard; /* for install_clear_if_abandoned() */
	struct install_slot shards[];
};

static inline struct installer *installer_of(const struct node *n)
{
	return node_modules(n)->installer;
}

static inline struct install_slot *install_slot(const struct shard *s)
{
	return &installer_of(s->node)->shards[s->id];
}

/* Ends and frees the installation, or defers that until its running job has finished. */
void install_end(struct install *in);

/* Reports that the shard may have new leftovers. */
void install_note_leftovers(struct shard *s);

/* Deletes the files of a transfer that has not been continued for a long time. */
void install_clear_if_abandoned(struct shard *s, uint64_t now_ms);

/* Handles a failure. A full disk or invalid data ends the installation; an I/O error is fatal. */
void install_error(struct install *in, int status, const struct err *e);

/* Runs run() on the helper thread, then done() on the event loop. */
void install_work(struct install *in, void (*run)(struct disk_work *w),
		  void (*done)(struct disk_work *w));

/* Call first in done(). Returns true if the job succeeded and the installation continues.
 * Otherwise `in` may have been freed. */
bool install_work_finish(struct install *in);

/* Verifies the data downloaded so far, unless a job is running. In the CHECK state, verification
 * continues to the end. */
void install_check(struct install *in);

/* Prepares the directory and downloads the files, then calls install_check(). */
void install_prepare(struct install *in);

/* Treats all outstanding requests as lost and sends them again. */
void install_resend_requests(struct install *in);

/* Handlers of SNAPSHOT_DATA and SNAPSHOT_GONE. `arg` is the node. */
void install_on_data(void *arg, uint64_t peer, struct cursor *c);
void install_on_gone(void *arg, uint64_t peer, struct cursor *c);

#endif
