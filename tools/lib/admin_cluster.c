/* Discovers the nodes of a cluster and manages the connections to them. */
#include "tools/lib/admin_cluster.h"
#include "base/alloc.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

/* ---- One node ---------------------------------------------------------------------------- */

static void disconnect(struct admin_node *node)
{
	admin_client_free(node->client);
	node->client = NULL;
}

int admin_node_connect(struct admin_node *node, struct err *e)
{
	uint64_t id;

	if (node->client && !admin_client_is_closed(node->client))
		return 0;
	disconnect(node);
	if (!node->identity)
		return admin_client_open(&node->client, node->address, e);
	if (admin_client_open_tls(&node->client, node->address, node->identity, e))
		return e->code;
	id = admin_client_node_id(node->client);
	if (node->id && node->id != id) {
		disconnect(node);
		return err_set(e, ERR_CONFIG,
			       "%s: expected node %" PRIu64 ", but node %" PRIu64 " responded",
			       node->address, node->id, id);
	}
	node->id = id;
	return 0;
}

int admin_node_call(struct admin_node *node, json_t *request, json_t **response,
		    char name[ADMIN_NAME_MAX], struct err *e)
{
	int rv = admin_node_connect(node, e);

	name[0] = 0;
	if (rv) {
		json_decref(request);
		return rv;
	}
	admin_client_set_timeout(node->client,
				 node->timeout_ms ? node->timeout_ms : ADMIN_TIMEOUT_MS);
	rv = admin_client_call(node->client, request, response, name, e);
	if (rv && !name[0])
		disconnect(node);
	return rv;
}

/* ---- All nodes --------------------------------------------------------------------------- */

struct admin_node *admin_cluster_add(struct admin_cluster *c, const char *address)
{
	if (c->n == NODE_ID_MAX)
		return NULL;
	c->nodes[c->n] = (struct admin_node){ .address = xstrdup(address),
					      .identity = c->identity.tls ? &c->identity : NULL };
	return &c->nodes[c->n++];
}

static void remove_node(struct admin_cluster *c, unsigned i)
{
	disconnect(&c->nodes[i]);
	free(c->nodes[i].address);
	memmove(&c->nodes[i], &c->nodes[i + 1], (--c->n - i) * sizeof c->nodes[0]);
}

void admin_cluster_keep_only(struct admin_cluster *c, const struct admin_node *node)
{
	for (unsigned i = c->n; i-- > 0;)
		if (&c->nodes[i] != node)
			remove_node(c, i);
}

void admin_cluster_release(struct admin_cluster *c)
{
	while (c->n)
		remove_node(c, c->n - 1);
	admin_identity_release(&c->identity);
}

struct task {
	void (*fn)(struct admin_node *node, unsigned i, void *arg);
	struct admin_node *node;
	void *arg;
	pthread_t thread;
	unsigned i;
	bool started;
};

static void *run_task(void *arg)
{
	struct task *t = arg;

	t->fn(t->node, t->i, t->arg);
	return NULL;
}

void admin_cluster_for_each(struct admin_cluster *c,
			    void (*fn)(struct admin_node *node, unsigned i, void *arg), void *arg)
{
	struct task tasks[NODE_ID_MAX];
	unsigned n = c->n;

	for (unsigned i = 0; i < n; i++) {
		struct task *t = &tasks[i];

		*t = (struct task){ .fn = fn, .node = &c->nodes[i], .arg = arg, .i = i };
		t->started = n > 1 && pthread_create(&t->thread, NULL, run_task, t) == 0;
		if (!t->started)
			run_task(t);
	}
	for (unsigned i = 0; i < n; i++)
		if (tasks[i].started)
			pthread_join(tasks[i].thread, NULL);
}

/* ---- Discovery --------------------------------------------------------------------------- */

/* Stores the node's response to "members" in responses[i]. Skips a node that was probed before. */
static void probe_node(struct admin_node *node, unsigned i, void *arg)
{
	char name[ADMIN_NAME_MAX];
	json_t **responses = arg;

	if (node->client || node->error.code)
		return;
	node->timeout_ms = ADMIN_CONNECT_TIMEOUT_MS;
	if (admin_node_call(node, json_pack("{s:s}", "command", "members"), &responses[i], name,
			    &node->error) &&
	    strcmp(name, "forbidden") == 0)
		node->error.code = ERR_PERM;
	node->timeout_ms = 0;
}

/* Sets addresses[ID] to a new reference for each member that a responding node knows. */
static void probe_cluster(struct admin_cluster *c, json_t *addresses[NODE_ID_LIMIT])
{
	json_t *responses[NODE_ID_MAX] = { NULL }, *member;
	size_t k;

	admin_cluster_for_each(c, probe_node, responses);
	for (unsigned i = 0; i < c->n; i++) {
		json_array_foreach(json_object_get(responses[i], "members"), k, member) {
			json_int_t id = json_integer_value(json_object_get(member, "id"));
			json_t *address = json_object_get(member, "address");

			if (id >= 1 && id <= NODE_ID_MAX && json_is_string(address) &&
			    !addresses[id])
				addresses[id] = json_incref(address);
		}
		json_decref(responses[i]);
	}
}

static void add_member(struct admin_cluster *c, uint64_t id, const char *address, bool add)
{
	struct admin_node *node = NULL;

	for (unsigned i = 0; i < c->n; i++) {
		if (c->nodes[i].id == id)
			return;
		if (!c->nodes[i].id && strcmp(c->nodes[i].address, address) == 0)
			node = &c->nodes[i];
	}
	if (!node && add)
		node = admin_cluster_add(c, address);
	if (node)
		node->id = id;
}

/* Orders by ID with the unknown ones last, and puts the usable entry of a node first. */
static int compare_nodes(const void *a, const void *b)
{
	const struct admin_node *x = a, *y = b;

	if (x->id != y->id)
		return x->id - 1 < y->id - 1 ? -1 : 1;
	if (!x->error.code != !y->error.code)
		return x->error.code ? 1 : -1;
	return strcmp(x->address, y->address);
}

bool admin_cluster_discover(struct admin_cluster *c, bool add_members)
{
	json_t *addresses[NODE_ID_LIMIT] = { NULL };
	bool has_members = false, had_obsolete = false;
	unsigned probed;

	if (!c->identity.tls)
		return false;
	/* A joining node knows only some of the members, which then name the others. */
	do {
		probed = c->n;
		probe_cluster(c, addresses);
		for (uint64_t id = 1; id <= NODE_ID_MAX; id++) {
			has_members |= addresses[id] != NULL;
			if (addresses[id])
				add_member(c, id, json_string_value(addresses[id]), add_members);
		}
	} while (c->n > probed);
	qsort(c->nodes, c->n, sizeof c->nodes[0], compare_nodes);
	/* Every member has an entry by now, so an unreachable address that belongs to none of them
	 * is an alias or a node that has left. */
	for (unsigned i = c->n; i-- > 0;) {
		if (c->nodes[i].id ? i && c->nodes[i - 1].id == c->nodes[i].id :
				     add_members && has_members) {
			had_obsolete |= c->nodes[i].error.code != 0;
			remove_node(c, i);
		}
	}
	for (uint64_t id = 1; id <= NODE_ID_MAX; id++)
		json_decref(addresses[id]);
	return had_obsolete;
}
