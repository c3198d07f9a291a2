/* A node whose folder was recovered without a majority (docs/decisions/0019): it says
 * so until an operator takes note, and has the table of nodes say who was given up. */
#include "base/alloc.h"
#include "base/logf.h"
#include "consensus/node_impl.h"

#include <inttypes.h>
#include <stdlib.h>

#define MARK_MS 500 /* from one attempt to the next */

int recovered_begin(struct node *n, struct err *e)
{
	const struct recovered *r = &n->cfg.recovered;

	if (r->phase == RECOVERED_BEGUN)
		return err_set(e, ERR_CONFIG,
			       "quipuctl unsafe-recover has begun on this folder and did "
			       "not come to its end: run it again");
	n->recovered = *r;
	if (r->phase == RECOVERED_DONE)
		log_event(LOG_WARN, "unsafe_recovered",
			  "epoch=%u dead=%" PRIx64 " shards=%u yielded=%u", r->epoch, r->dead,
			  recovered_count(r->takes), recovered_count(r->yields));
	return 0;
}

void recovered_release(struct node *n)
{
	free(n->recovered_call);
	n->recovered_call = NULL;
}

static void asked(struct node_call *c, int status, const struct fsm_result *r)
{
	struct node *n = c->arg;

	(void)status; /* asked again while the table does not say so */
	(void)r;
	free(c);
	n->recovered_call = NULL;
	node_members_refresh(n);
}

static void give_up(struct node *n, const struct member *m)
{
	struct member gone = *m;
	struct system_cmd cmd;

	gone.state = PLACE_GONE;
	gone.successor = 0;
	cmd = system_cmd_set_node(NODE_SET, &gone);
	n->recovered_call = xcalloc(1, sizeof *n->recovered_call);
	*n->recovered_call = (struct node_call){ .cb = asked, .arg = n };
	node_propose_system(n, 0, &cmd, n->recovered_call);
}

/* Each node is given up once: its number may come back with another disk. */
static void marked(struct node *n, unsigned id)
{
	struct err e = { 0 };

	n->recovered.marked |= 1ull << id;
	log_event(LOG_INFO, "node_abandoned", "peer=%u", id);
	if (recovered_save(n->env.disk, &n->recovered, &e))
		node_fatal(n, &e);
}

/* The one that goes on with shard 0 does it, for all survivors. */
void recovered_tick(struct node *n, uint64_t now_ms)
{
	const struct members *t = node_members(n);
	struct recovered *r = &n->recovered;
	uint64_t left = r->dead & ~r->marked;
	unsigned id;

	if (!r->phase || !left || !recovered_bit(r->takes, 0) || n->recovered_call ||
	    now_ms < n->recovered_ms || n->stopping || !shard_works(&n->shards[0]) ||
	    n->shards[0].role != GROUP_LEADER || !t->epoch)
		return;
	n->recovered_ms = now_ms + MARK_MS;
	for (id = 1; !(left >> id & 1); id++)
		;
	/* A founder's row is yet to be made. */
	if (t->m[id].state == PLACE_NONE && n->cfg.meta.founders >> id & 1 &&
	    !(t->founders >> id & 1))
		return;
	if (t->m[id].state == PLACE_NONE || t->m[id].state == PLACE_GONE)
		marked(n, id);
	else
		give_up(n, &t->m[id]);
}

const struct recovered *node_recovered(const struct node *n)
{
	return &n->recovered;
}

int node_recovered_noted(struct node *n, struct err *e)
{
	struct recovered r = n->recovered;
	int rv;

	if (r.phase != RECOVERED_DONE)
		return err_set(e, ERR_NOT_FOUND,
			       r.phase ? "it has been noted before" :
					 "this node was not recovered without a majority");
	r.phase = RECOVERED_NOTED;
	rv = recovered_save(n->env.disk, &r, e);
	if (!rv)
		n->recovered = r;
	return rv;
}
