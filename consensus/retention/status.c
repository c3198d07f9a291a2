/* Reports the size of a replica's log and the progress of retention to operators. */
#include "consensus/fsm/policy.h"
#include "consensus/retention/retention.h"
#include "consensus/retention/retention_impl.h"

#include <string.h>

void node_retention_info(struct node *n, uint32_t shard, struct node_retention_info *out)
{
	struct shard *s = node_shard(n, shard);
	const struct retention_shard *rs = &retention_of(n)->shards[shard];
	struct store_stats st;
	uint32_t i;

	memset(out, 0, sizeof *out);
	out->enabled = retention_of(n)->cfg.enabled;
	if (!shard_is_healthy(s))
		return;
	store_stats(shard_store(s), &st);
	out->leader = s->role == RAFT_GROUP_LEADER;
	out->trimmed = store_trim_offset(shard_store(s));
	out->records = st.records - out->trimmed;
	out->segments = store_segments(shard_store(s));
	for (i = 0; i < out->segments; i++) {
		struct store_segment seg;

		store_segment_info(shard_store(s), i, &seg);
		*(seg.remote ? &out->remote_bytes : &out->bytes) += seg.bytes;
		out->pending_compaction += seg.target_generation > seg.generation;
	}
	if (out->leader) {
		out->content = rs->content;
		out->live = rs->live;
		out->held = rs->held;
	}
	out->pending_delete = store_pending_deletes(shard_store(s));
	out->freed = st.freed_bytes;
	out->ttl_ms = fsm_ttl_ms(shard_fsm(s));
	out->minimum_ms = fsm_minimum_retention_ms(shard_fsm(s));
	out->consumer_hold_ms = fsm_consumer_hold_ms(shard_fsm(s));
}
