/* Inspects and changes the cluster model on which replica placement is planned (placement.c). */
#include "base/assert.h"
#include "consensus/placement/placement.h"

#include <string.h>

const struct placement_limits placement_default_limits = {
	.moves_max = 4, .transfers_max = 4, .replica_slack = 2, .leader_slack = 2
};

const char *placement_op_name(enum placement_op op)
{
	static const char *const names[] = { "add", "promote", "remove", "transfer" };

	return (unsigned)op < 4 ? names[op] : "?";
}

int placement_find_replica(const struct placement_shard *s, uint16_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->replica[i].node == id)
			return (int)i;
	return -1;
}

void placement_drop_replica(struct placement_shard *s, uint16_t id)
{
	int i = placement_find_replica(s, id);

	AN(i >= 0);
	s->n--;
	memmove(&s->replica[i], &s->replica[i + 1], (s->n - (unsigned)i) * sizeof s->replica[0]);
}

void placement_apply(struct placement_cluster *cluster, const struct placement_step *st)
{
	struct placement_shard *s = &cluster->shard[st->shard];
	int i = placement_find_replica(s, st->node);

	switch (st->op) {
	case PLACEMENT_ADD:
		AN(i < 0 && s->n < PLACEMENT_REPLICAS_MAX);
		s->replica[s->n++] = (struct placement_replica){ .node = st->node };
		break;
	case PLACEMENT_PROMOTE:
		AN(i >= 0);
		s->replica[i].voter = true;
		break;
	case PLACEMENT_REMOVE:
		placement_drop_replica(s, st->node);
		break;
	case PLACEMENT_TRANSFER:
		AN(i >= 0);
		s->leader = st->node;
		break;
	}
}
