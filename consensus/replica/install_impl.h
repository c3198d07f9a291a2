/* One install under way, for install.c and install_fetch.c only. */
#ifndef QUIPU_CONSENSUS_REPLICA_INSTALL_IMPL_H
#define QUIPU_CONSENSUS_REPLICA_INSTALL_IMPL_H

#include "consensus/node_core.h"
#include "log/store/snapshot.h"

enum install_state { PREPARE, FETCH, CHECK, FREEZE, RECORD, SWAP, KEEP };

struct install {
	struct shard *shard;
	struct node *node;
	enum install_state state;
	bool repair;
	uint64_t peer;
	struct snap_manifest m;
	uint32_t incarnation;
	/* FETCH: files 1, 2, ..., then 0 */
	uint32_t nth, ask_nth; /* being written; asked for last */
	struct disk_file *out;
	uint64_t size, got;
	uint64_t ask_size, asked;
	uint64_t ahead; /* bytes asked for and not here */
	unsigned asks;	/* the same in questions */
	uint64_t begun_ms, heard_ms, fetched;
	/* work of PREPARE and CHECK */
	struct disk_work work;
	bool running, dropped, done;
	uint32_t step;
	int status;
	struct err err;
	struct snap_check *check;
	struct journal_req req;
	unsigned kept; /* number in quarantine; 0: nowhere */
};

struct install_slot {
	struct install *active;	      /* NULL if no installation is running */
	struct snap_removal *removal; /* NULL if no cleanup is running */
	uint64_t retry_ms;	      /* offers are ignored until this time */
	bool last_was_corrupt;	      /* if so, local segments are not reused */
};

struct installer {
	unsigned installs;  /* running */
	uint64_t installed; /* completed */
	uint64_t due_ms;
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

/* install.c. The end of it: freed now, or when the work that runs is over. */
void install_end(struct install *in);
void install_error(struct install *in, int status, const struct err *e);
/* run() on the helper thread, then done(). */
void install_work(struct install *in, void (*run)(struct disk_work *w),
		  void (*done)(struct disk_work *w));
/* First in done().  True: the install lives, and its work went well. */
bool install_work_over(struct install *in);
/* All files are here. */
void install_check(struct install *in);

/* install_fetch.c: from PREPARE to install_check(). */
void install_prepare(struct install *in);
/* What was asked for does not come any more. */
void install_ask_again(struct install *in);
void install_on_data(void *arg, uint64_t peer, struct cursor *c);
void install_on_gone(void *arg, uint64_t peer, struct cursor *c);

#endif
