/* Handler registration and the other node facilities that subsystems use. */
#include "consensus/subsystem.h"
#include "base/assert.h"
#include "consensus/node_impl.h"

void node_register(struct node *n, const struct subsystem_ops *ops, void *arg)
{
	AN(n->n_subsystems < NODE_SUBSYSTEMS_MAX);
	n->subsystems[n->n_subsystems++] = (struct subsystem){ ops, arg };
}

void *node_find_subsystem(const struct node *n, const struct subsystem_ops *ops)
{
	unsigned i;

	for (i = 0; i < n->n_subsystems; i++)
		if (n->subsystems[i].ops == ops)
			return n->subsystems[i].arg;
	return NULL;
}

void node_unregister(struct node *n, void *arg)
{
	unsigned i, kept = 0;

	for (i = 0; i < n->n_subsystems; i++)
		if (n->subsystems[i].arg != arg)
			n->subsystems[kept++] = n->subsystems[i];
	n->n_subsystems = kept;
	for (i = 0; i <= UINT8_MAX; i++)
		if (n->message_handlers[i].arg == arg)
			n->message_handlers[i] = (struct message_handler){ 0 };
}

void node_register_message(struct node *n, uint8_t type, peer_message_fn *handler, void *arg)
{
	AN(!n->message_handlers[type].fn);
	n->message_handlers[type] = (struct message_handler){ handler, arg };
}

void node_notify_leadership(struct node *n, uint32_t shard, bool leading)
{
	FOREACH_HANDLER(h, n, leadership)
		h->ops->leadership(h->arg, shard, leading);
}

struct buf *node_message_begin(struct node *n, uint8_t type)
{
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, type);
	return &n->scratch;
}

int node_message_send(struct node *n, uint64_t peer)
{
	return n->env.net->ops->send(n->env.net, peer, n->scratch.data, n->scratch.len, NULL, 0);
}

void node_request_poll(struct node *n)
{
	n->woken = true;
}

const struct node_config *node_config(const struct node *n)
{
	return &n->cfg;
}

const struct node_env *node_env(const struct node *n)
{
	return &n->env;
}

bool node_is_stopping(const struct node *n)
{
	return n->stopping;
}
