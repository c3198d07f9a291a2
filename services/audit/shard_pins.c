/* Reads the signer sets of the shards that shard 0 has not pinned, one after the other. The reads
 * are repeated until then, because the replicas must agree on a set that may change meanwhile. */
#include "services/audit/shard_pins.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "services/audit/audit.h"
#include "services/audit/audit_fsm.h"

#include <string.h>

#define REPEAT_MS 200

static void query_next(struct shard_pins *p);

static void on_head(void *arg, const struct audit_read_head_response *res)
{
	struct shard_pins *p = arg;
	struct msglog_signers set;
	struct audit_head head;

	p->querying = false;
	if (res->status || audit_head_get(&head, res->head.data, res->head.len, NULL) ||
	    msglog_signers_parse(&set, head.signers.p, cursor_left(&head.signers), NULL) ||
	    set.id.shard != p->first + p->next || !p->is_genuine(p, &set))
		return;
	p->pins[p->next].version = set.version;
	memcpy(p->pins[p->next].hash, set.hash, sizeof set.hash);
	if (++p->next > p->n)
		p->n = p->next;
	query_next(p);
}

static void query_next(struct shard_pins *p)
{
	if (p->next == MSGLOG_PINS_MAX || p->first + p->next >= node_shard_count(p->node))
		return;
	p->querying = true;
	service_start(node_client(p->node), p->first + p->next, audit_read_head(NULL, on_head), p,
		      &p->call);
}

void shard_pins_tick(struct shard_pins *p, uint64_t now_ms)
{
	uint32_t shards = node_shard_count(p->node);
	struct msglog_signers current;
	struct fsm *m;

	if (p->n && node_leads(p->node, 0))
		node_activate_shard(p->node, 0); /* so that the signer starts a round */
	if (shards == node_initial_shard_count(p->node) || p->first >= shards || p->querying ||
	    now_ms < p->retry_ms)
		return;
	p->retry_ms = now_ms + REPEAT_MS;
	m = node_local_fsm(p->node, 0);
	if (!m || !audit_get_signers(m, &current))
		return;
	if (p->first != msglog_signed_shards(&current))
		p->n = 0;
	p->first = msglog_signed_shards(&current);
	p->next = 0;
	query_next(p);
}

bool shard_pins_append(const struct shard_pins *p, struct msglog_signers *set)
{
	uint32_t shard = msglog_signed_shards(set);

	if (set->id.shard || set->n_pins == MSGLOG_PINS_MAX || shard < p->first ||
	    shard >= p->first + p->n)
		return false;
	set->pins[set->n_pins++] = p->pins[shard - p->first];
	set->added++;
	return true;
}
