/* Detects that this node is much slower than the others, and learns the same about its peers
 * (docs/decisions/0079-gray-failures.md).
 *
 * Each node measures a few delays. It is degraded while one of them is long, and is much shorter on
 * a majority of the nodes. A node decides only about itself. If all nodes are slow, none is
 * degraded.
 *
 * A node sends HEALTH to each node and worker three times per second. The body is the enum
 * health_cause (u8), the delay of each cause in microseconds (u32, little-endian), and the fields
 * `paused` (u8) and `measured_ms` (u32) of struct health_report. Further bytes are ignored. */
#ifndef QUIPU_CONSENSUS_HEALTH_NODE_HEALTH_H
#define QUIPU_CONSENSUS_HEALTH_NODE_HEALTH_H

#include <stdint.h>

/* X(ID, "name", floor in milliseconds, "description"). A delay below the floor is never a fault. If
 * several causes apply, the first is reported, because it also lengthens the later delays. */
#define HEALTH_CAUSES(X)                                                               \
	X(LOOP, "event-loop", 40, "the event loop waits for a CPU or is blocked")      \
	X(WRITE, "disk-write", 8, "journal writes and syncs are slow or hang")         \
	X(READ, "disk-read", 8, "disk reads are slow or hang")                         \
	X(BACKGROUND, "background", 1000, "checkpoints and other disk jobs are stuck") \
	X(NETWORK, "network", 100, "most peer connections are lossy, slow or flap")

enum health_cause {
#define X(id, name, floor_ms, description) HEALTH_##id,
	HEALTH_CAUSES(X)
#undef X
		HEALTH_OK /* also the number of causes */
};

struct health_report {
	enum health_cause cause;
	uint32_t delay_us[HEALTH_OK]; /* reached during a third of the last 2.4 seconds */
	uint8_t paused; /* bit 1 << cause: that delay has reached 125 ms in the last 15 seconds */
	uint32_t measured_ms; /* since the node's first sample, up to UINT32_MAX */
};

struct node;
struct raft_group_conf;

/* Return the name and the description from HEALTH_CAUSES, or "ok". */
const char *health_cause_name(enum health_cause cause);
const char *health_cause_text(enum health_cause cause);

/* Returns the latest report of this node or another one, or NULL if that node has sent none on its
 * current connection. A worker has no report of its own. */
const struct health_report *health_get(const struct node *n, uint64_t id);

/* Returns the reason for which node `id` is degraded, or HEALTH_OK. */
enum health_cause health_cause_of(const struct node *n, uint64_t id);

/* Returns the reason for which this node should leave its clients to others, or HEALTH_OK. A
 * degraded node does so if most nodes are healthy, and a node whose disk has hung for ten seconds
 * if the disk of any peer works. Some node therefore always keeps its clients. */
enum health_cause health_unready_cause(const struct node *n);

/* Returns true if node `id`, as the leader of `conf`, could commit without any degraded node or
 * poor link. */
bool health_can_lead(const struct node *n, const struct raft_group_conf *conf, uint64_t id);

/* Estimates how long a commit would take with node `id` as the leader of `conf`, from the reported
 * delays and links. Returns UINT32_MAX if it reaches no majority. */
uint32_t health_commit_delay_us(const struct node *n, const struct raft_group_conf *conf,
				uint64_t id);

/* Returns true if health_can_lead() may be false for a shard that this node leads. */
bool health_is_impaired(const struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct node_health *node_health_create(struct node *n);

#endif
