/* Damage that nobody reads is looked for: one shard of this node at a time is read in
 * whole (log/store/scrub.h), in slices on the helper thread, at most `rate` bytes a second.
 * Slices wait while a checkpoint runs, and while the shard takes or ships a snapshot.
 * Internal to consensus/.
 *
 * The node's own files, the journal and those that are kept twice, have their turn among
 * the shards.  What is damaged there is written anew, and no replica stops for it.
 *
 * What is found in a shard makes the replica faulty, as if apply had met it, and it is repaired
 * from a peer; a lone replica stays, for nobody could do better.  Each shard has its turn
 * once in a period, the first time at a place in it that is drawn at each start, so that a
 * restart does not begin all of them at once. */
#ifndef QUIPU_CONSENSUS_REPLICA_SCRUB_H
#define QUIPU_CONSENSUS_REPLICA_SCRUB_H

#include "log/journal/journal.h"
#include "log/mirrored_file.h"

#include <stdbool.h>
#include <stdint.h>

struct node;
struct shard;
struct scrub_pass;

struct scrub_config {
	uint64_t every_ms; /* 0: only when asked */
	uint64_t rate;	   /* bytes a second; 0: as fast as slices go */
};

/* In struct shard. */
struct scrub_shard {
	uint64_t next_ms; /* by itself, not before; 0: not drawn yet */
	bool wanted;	  /* somebody asked for it */
	bool suspect;	  /* a peer that fetched from it did: no file of it goes out
				  before it was read */
	/* Of the last pass that came to its end, or found something. */
	uint64_t ended_wall_ms, bytes;
	bool found;
};
/* What is no shard's (scrub_node.c): it has its turn as they have. */
#define SCRUB_TWINS 4
struct scrub_own {
	uint64_t next_ms;   /* as in scrub_shard */
	bool wanted, again; /* again: asked for while it was being read */
	bool runs, reading; /* a pass; a piece of it, on the helper thread */
	bool renews;	    /* damage of the journal is not gone yet, */
	uint64_t renews_ms; /* since then */
	struct disk_work work;
	bool twins_done; /* they come first */
	bool twin_bad[SCRUB_TWINS];
	struct err twin_why[SCRUB_TWINS];
	struct journal_check check;
	uint64_t begun_ms, bytes, left;
	unsigned damage; /* found in this pass, or the last one */
	char why[200];	 /* the last of it */
	uint64_t ended_wall_ms;
	bool found;
};
/* In struct node. */
struct scrub_node {
	struct scrub_config cfg;
	struct scrub_own own;
	struct scrub_pass *pass; /* NULL: none */
	uint32_t next_shard;
};

void scrub_init(struct node *n, const struct scrub_config *cfg);
/* With the node's ticks, ten a second. */
void scrub_tick(struct node *n, uint64_t now_ms);
/* The same for what is no shard's; true: it has the turn. */
bool scrub_own_tick(struct node *n, uint64_t now_ms, uint64_t slice);
/* It is being read: the store has to stay open. */
bool scrub_busy(const struct shard *s);
/* The store is about to be closed, and it is not busy. */
void scrub_gone(struct shard *s);
void scrub_close(struct node *n);

#endif
