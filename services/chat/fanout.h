/* Fan-out: the leader of a shard tells the shards of a group's members what its
 * groups' records say (group.h).
 *
 *	records from T_FANOUT's mark on -> a job for each member's shard, one behind the
 *	other -> COPY, answered after it was applied there -> MARK
 *
 * Whatever dies, the next leader begins at the mark, and the members' shards know what
 * they have.  Each shard's jobs keep their order by naming the one before; when one
 * fails, those behind it are sent again with it.  So much is under way at once
 * (FANOUT_*), the rest waits in the log: there is no other queue.  A shard whose groups
 * are silent has nothing of all this. */
#ifndef QUIPU_SERVICES_CHAT_FANOUT_H
#define QUIPU_SERVICES_CHAT_FANOUT_H

#include <stdbool.h>
#include <stdint.h>

#define FANOUT_RAW_MAX (8u << 20) /* bytes of copies to be made, a source shard */
#define FANOUT_JOBS_MAX 4096
#define FANOUT_FLIGHT_RAW (512u << 10) /* the same, sent to one shard */
#define FANOUT_FLIGHT_JOBS 64

struct node;
struct shard;

/* One round; true when something was done.  From shard_turn(). */
bool fanout_turn(struct shard *s);
/* This node leads it no more, or its store goes. */
void fanout_end(struct shard *s);
/* Those who wait to try again. */
uint64_t fanout_deadline_ms(const struct node *n);
void fanout_tick(struct node *n, uint64_t now_ms);
void fanout_close(struct node *n);

#endif
