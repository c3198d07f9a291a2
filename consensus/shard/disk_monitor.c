/* Polls the free disk space once per second, or sooner after heavy writing, and exchanges the
 * resulting pressure level with the peers. The level (ok, warn, refuse or readonly) determines
 * which writes are still accepted. A shard uses the median level of its voters, so that one full
 * disk does not block writes while a majority has space. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>

#define POLL_INTERVAL_MS 1000
#define WRITE_BUDGET_MIN (32u << 10)

struct disk_monitor {
	struct disk_usage usage;
	uint64_t next_poll_ms;
	uint64_t written;      /* bytes since the last poll */
	uint64_t write_budget; /* bytes that trigger an early poll */
	enum disk_pressure peer_level[NODE_ID_LIMIT];
	int sent_level[NODE_ID_LIMIT]; /* -1 if not yet sent on this connection */
	enum disk_pressure shards[];   /* median of the voters */
};

static struct disk_monitor *state_of(const struct node *n)
{
	return node_modules(n)->disk_monitor;
}

/* Returns the median level of the shard's voters. A disconnected voter cannot help to commit,
 * so it counts as being as full as the fullest connected one. */
static enum disk_pressure median_voter_level(struct node *n, struct shard *s)
{
	enum disk_pressure v[RAFT_GROUP_VOTERS_MAX], highest = PRESSURE_OK;
	struct raft_group_info gi;
	unsigned i, up = 0;

	raft_group_info(s->group, &gi);
	for (i = 0; i < gi.n_voters; i++) {
		uint64_t id = gi.voters[i];

		if (id == node_id(n))
			v[up] = state_of(n)->usage.level;
		else if (node_peer(n, id)->connected_ms)
			v[up] = state_of(n)->peer_level[id];
		else
			continue;
		if (v[up] > highest)
			highest = v[up];
		up++;
	}
	while (up < gi.n_voters)
		v[up++] = highest;
	return up ? disk_pressure_median(v, up) : state_of(n)->usage.level;
}

void disk_monitor_update_shards(struct node *n)
{
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);

		if (shard_is_healthy(s))
			state_of(s->node)->shards[s->id] = median_voter_level(n, s);
	}
}

int disk_monitor_admit(const struct shard *s, bool needs_space)
{
	switch (state_of(s->node)->shards[s->id]) {
	case PRESSURE_OK:
	case PRESSURE_WARN:
		break;
	case PRESSURE_REFUSE:
		if (needs_space)
			return ERR_NOSPACE;
		break;
	case PRESSURE_READONLY:
		return ERR_NOSPACE;
	}
	/* Only the leader's disk is full. Another voter will take over, so the caller should
	 * retry. */
	return state_of(s->node)->usage.level == PRESSURE_READONLY ? ERR_BUSY : 0;
}

/* ---- Peers ------------------------------------------------------------------------------- */

/* Sends the local level to the peers that do not have it. The next poll retries failed sends. */
static void broadcast_level(struct node *n)
{
	uint64_t peer;

	if (!node_env(n)->net)
		return;
	for (peer = 1; peer < NODE_ID_LIMIT; peer++) {
		if (!node_peer(n, peer)->connected_ms ||
		    state_of(n)->sent_level[peer] == (int)state_of(n)->usage.level)
			continue;
		buf_u8(node_message_begin(n, MSG_DISK_PRESSURE), (uint8_t)state_of(n)->usage.level);
		if (!node_message_send(n, peer))
			state_of(n)->sent_level[peer] = (int)state_of(n)->usage.level;
	}
}

void disk_monitor_peer_up(struct node *n, uint64_t peer)
{
	state_of(n)->peer_level[peer] = PRESSURE_OK;
	state_of(n)->sent_level[peer] = -1;
	broadcast_level(n);
	disk_monitor_update_shards(n);
}

static void on_peer_level(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	unsigned l = cursor_u8(c);

	if (c->bad)
		return;
	if (l > PRESSURE_READONLY) /* a level from a newer version */
		l = PRESSURE_READONLY;
	if (state_of(n)->peer_level[peer] == l)
		return;
	log_event(LOG_INFO, "peer_disk_pressure", "peer=%" PRIu64 " pressure=%s previous=%s", peer,
		  disk_pressure_name((enum disk_pressure)l),
		  disk_pressure_name(state_of(n)->peer_level[peer]));
	state_of(n)->peer_level[peer] = (enum disk_pressure)l;
	disk_monitor_update_shards(n);
}

/* ---- Polling ----------------------------------------------------------------------------- */

/* Returns the number of bytes that the node may write before it must poll again: the distance
 * to the next level, but at most a quarter of the reserve, because other processes may also be
 * writing. */
static uint64_t compute_write_budget(const struct node *n)
{
	const struct disk_pressure_config *c = &node_config(n)->disk_pressure;
	uint64_t reserve = disk_pressure_reserve(c, state_of(n)->usage.total_bytes),
		 bytes = UINT64_MAX;
	enum disk_pressure l;

	for (l = PRESSURE_READONLY; l > state_of(n)->usage.level; l--) {
		uint64_t threshold = disk_pressure_threshold(c, l, state_of(n)->usage.total_bytes);

		if (threshold)
			bytes = state_of(n)->usage.free_bytes > threshold ?
					state_of(n)->usage.free_bytes - threshold :
					0;
	}
	if (bytes == UINT64_MAX)
		return bytes; /* No higher level is enabled. */
	if (reserve && bytes > reserve / 4)
		bytes = reserve / 4;
	return bytes > WRITE_BUDGET_MIN ? bytes : WRITE_BUDGET_MIN;
}

static void poll_disk(struct node *n)
{
	uint64_t free_bytes, min_free;
	enum disk_pressure l, previous = state_of(n)->usage.level;

	state_of(n)->written = 0;
	/* Ignore a failure: the next write reports any real disk error. */
	if (node_env(n)->disk->ops->space(node_env(n)->disk, &free_bytes,
					  &state_of(n)->usage.total_bytes, NULL))
		return;
	l = disk_pressure_compute(&node_config(n)->disk_pressure, state_of(n)->usage.level,
				  free_bytes, state_of(n)->usage.total_bytes);
	if (l != state_of(n)->usage.level)
		log_event(l >= PRESSURE_REFUSE ? LOG_ERROR :
			  l == PRESSURE_WARN   ? LOG_WARN :
						 LOG_INFO,
			  "disk_pressure",
			  "pressure=%s previous=%s free=%" PRIu64 " total=%" PRIu64,
			  disk_pressure_name(l), disk_pressure_name(state_of(n)->usage.level),
			  free_bytes, state_of(n)->usage.total_bytes);
	state_of(n)->usage.level = l;
	state_of(n)->usage.free_bytes = free_bytes;
	state_of(n)->write_budget = compute_write_budget(n);
	metric_set(M_DISK_PRESSURE, l);
	metric_set(M_DISK_FREE, free_bytes);
	metric_set(M_DISK_SIZE, state_of(n)->usage.total_bytes);
	/* Journal growth must stop at the readonly threshold. The space beyond it is needed for
	 * votes and for applying committed entries. */
	min_free = disk_pressure_threshold(&node_config(n)->disk_pressure, PRESSURE_READONLY,
					   state_of(n)->usage.total_bytes);
	journal_set_disk_limits(node_journal(n), free_bytes > min_free ? free_bytes - min_free : 0,
				l < PRESSURE_READONLY);
	broadcast_level(n);
	if (l != previous)
		disk_monitor_update_shards(n);
	/* The voters may have changed even if the local level has not. */
	FOREACH_ACTIVE_SHARD(i, n)
		if (shard_is_healthy(node_shard(n, i)))
			state_of(n)->shards[i] = median_voter_level(n, node_shard(n, i));
}

void disk_monitor_tick(struct node *n, uint64_t now_ms)
{
	if (now_ms < state_of(n)->next_poll_ms)
		return;
	state_of(n)->next_poll_ms = now_ms + POLL_INTERVAL_MS;
	poll_disk(n);
}

void disk_monitor_count_write(struct node *n, uint64_t bytes)
{
	state_of(n)->written += bytes;
	if (state_of(n)->written + journal_grown_bytes(node_journal(n)) > state_of(n)->write_budget)
		poll_disk(n);
}

const struct disk_usage *disk_monitor_usage(const struct node *n)
{
	return &state_of(n)->usage;
}

enum disk_pressure disk_monitor_level(const struct node *n)
{
	return state_of(n)->usage.level;
}

enum disk_pressure disk_monitor_peer_level(const struct node *n, uint64_t peer)
{
	return state_of(n)->peer_level[peer];
}

enum disk_pressure disk_monitor_shard_level(const struct shard *s)
{
	return state_of(s->node)->shards[s->id];
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.close = on_close,
};

struct disk_monitor *disk_monitor_create(struct node *n)
{
	struct disk_monitor *state = xcalloc(1,
					     sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_DISK_PRESSURE, on_peer_level, n);
	return state;
}
