/* Computes quipud's gauges when metrics are read. Only the leader of a shard reports the state of
 * that shard, so a sum over all nodes counts each shard once. */
#include "base/minmax.h"
#include "base/server/metric.h"
#include "base/server/process_metrics.h"
#include "base/version.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/node_info.h"
#include "consensus/placement/replica_report.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "services/audit/consumer_fsm.h"
#include "tools/quipud/gauges.h"
#include "tools/quipud/service_list.h"

static const struct {
	const char *builtin; /* NULL for the consumer groups of auditors */
	enum metric records;
	enum metric seconds; /* METRIC_END for a consumer that does not read records */
} consumers[] = {
	{ "push", M_PUSH_LAG, M_PUSH_LAG_SECONDS },
	{ "fanout", M_FANOUT_LAG, M_FANOUT_LAG_SECONDS },
	{ "origin", M_ORIGIN_LAG, METRIC_END },
	{ NULL, M_KAFKA_LAG, M_KAFKA_LAG_SECONDS },
};

#define N_CONSUMERS (sizeof consumers / sizeof consumers[0])

struct lag {
	uint64_t records, seconds;
};

static uint64_t start_s;

/* ---- consumers ---- */

static struct consumer_state consumer_position(struct fsm *fsm, const char *builtin)
{
	uint64_t end = store_meta(fsm->store)->next_offset;
	struct consumer_state state = { .offset = end };

	if (builtin) {
		consumer_find_builtin(quipu_services, builtin)->position(fsm, &state);
	} else {
		state.offset = min_u64(consumer_fsm_lowest_offset(fsm), end);
		state.lag = end - state.offset;
	}
	return state;
}

static bool on_oldest_record(void *time_ms, const struct record *record)
{
	*(uint64_t *)time_ms = record->time_ms;
	return false;
}

/* Returns the age of the first retained record at or after `offset`. An unreadable record counts as
 * new: the consumer reports the error when it reads that record. */
static uint64_t record_age_s(struct store *store, uint64_t offset, uint64_t now_ms)
{
	uint64_t time_ms = now_ms;
	struct err e = { 0 };

	if (store_read(store, max_u64(offset, store_trim_offset(store)), 1, on_oldest_record,
		       &time_ms, &e))
		return 0;
	return time_ms < now_ms ? (now_ms - time_ms) / 1000 : 0;
}

static void add_shard_lag(struct lag lag[N_CONSUMERS], struct fsm *fsm, uint64_t now_ms)
{
	for (size_t i = 0; i < N_CONSUMERS; i++) {
		struct consumer_state state = consumer_position(fsm, consumers[i].builtin);

		lag[i].records += state.lag;
		if (state.lag && consumers[i].seconds != METRIC_END)
			lag[i].seconds = max_u64(lag[i].seconds,
						 record_age_s(fsm->store, state.offset, now_ms));
	}
}

/* ---- shards ---- */

/* True if a shard lacks a voter and would lose its quorum with the next one. A cluster that is
 * meant to have no redundancy, such as a single node, is not at risk. */
static bool quorum_at_risk(const struct raft_group_info *raft, struct node_set reachable,
			   unsigned factor)
{
	unsigned up = 0;

	for (unsigned i = 0; i < raft->n_voters; i++)
		up += node_set_has(&reachable, raft->voters[i]);
	return (up < raft->n_voters || up < factor) && up < raft->n_voters / 2 + 2;
}

static void update_shards(struct node *node, const struct conf *conf)
{
	const struct node_table *table = node_table_get(node);
	unsigned replicas = (unsigned)conf->placement.replicas;
	unsigned factor = table->epoch ? reconcile_factor(table, replicas) : 0;
	uint64_t now_ms = clock_wall_ms(node_clock(node)), leaderless = 0, at_risk = 0,
		 quiescent = 0;
	struct lag lag[N_CONSUMERS] = { 0 };

	for (uint32_t i = 0; i < node_shard_count(node); i++) {
		struct fsm *fsm = node_local_fsm(node, i);
		struct node_shard_info shard;

		node_shard_info(node, i, &shard);
		leaderless += !shard.raft.leader;
		quiescent += shard.raft.quiescent;
		if (!fsm || shard.raft.role != RAFT_GROUP_LEADER)
			continue;
		at_risk += quorum_at_risk(&shard.raft, node_reachable_set(node), factor);
		add_shard_lag(lag, fsm, now_ms);
	}
	metric_set(M_SHARDS_QUIESCENT, quiescent);
	metric_set(M_SHARDS, node_shard_count(node));
	metric_set(M_SHARDS_LEADERLESS, leaderless);
	metric_set(M_SHARDS_AT_RISK, at_risk);
	for (size_t i = 0; i < N_CONSUMERS; i++) {
		metric_set(consumers[i].records, lag[i].records);
		if (consumers[i].seconds != METRIC_END)
			metric_set(consumers[i].seconds, lag[i].seconds);
	}
	/* Uploads are queued even without a CDN, in case one is added later. */
	if (!conf->media.origin[0])
		metric_set(M_ORIGIN_LAG, 0);
}

/* ---- interface ---- */

void gauges_init(const struct conf *conf)
{
	static const char *const corruptions[] = { "journal", "state", "diverged", "raft" };
	const char *identity[] = { QUIPU_VERSION, conf->node.roles };

	start_s = clock_wall_ms(&clock_real) / 1000;
	metric_series_add(metric_series(M_BUILD_INFO, identity), 1);
	metric_set(M_BACKUP_EXPECTED, conf->backup.location[0] != 0);
	/* Prometheus sees no increase in a counter whose first sample is 1. */
	for (size_t i = 0; i < sizeof corruptions / sizeof corruptions[0]; i++)
		metric_add_label(M_CORRUPTIONS_DETECTED, corruptions[i], 0);
}

void gauges_update(struct node *node, const struct conf *conf, bool ready)
{
	metric_set(M_READY, ready);
	process_metrics_update(start_s);
	if (!node_is_worker(node))
		update_shards(node, conf);
}
