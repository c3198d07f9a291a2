/* Sends the admin requests of quipuctl backup, and fails over between nodes. */
#include "tools/quipuctl/backup/source.h"
#include "base/clock.h"
#include "base/codec/base64.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* A node that hangs delays a restore point by this much, and by as much again for the report. */
#define RESPONSE_TIMEOUT_MS 15000
/* A node that has used up this much of a round may be slow, so the next one takes over. */
#define TURN_US 5000000

int failure_of_destination(struct failure *f)
{
	f->name[0] = 0;
	f->by_node = false;
	return f->err.code;
}

int failure_report(const struct ctl *c, const struct failure *f)
{
	return ctl_fail(c, f->by_node ? f->err.code : ERR_INVALID, f->name, &f->err);
}

/* Sends the command "backup". The node records it for auditors, and only then serves data on this
 * connection. */
static int start_session(struct backup_source *s, unsigned i, struct failure *f)
{
	struct admin_node *node = &s->nodes[i];
	json_t *cluster = NULL;
	int rv = admin_node_call(node, ctl_add_claims(s->c, ctl_request("backup")), &cluster,
				 f->name, &f->err);

	if (!rv && !s->cluster)
		s->cluster = json_incref(cluster);
	if (!rv &&
	    (strcmp(ctl_string(cluster, "cluster_id"), ctl_string(s->cluster, "cluster_id")) ||
	     ctl_uint(cluster, "epoch") != ctl_uint(s->cluster, "epoch")))
		rv = err_set(&f->err, ERR_INVALID,
			     "%s belongs to another cluster, or to another epoch of this one",
			     node->address);
	json_decref(cluster);
	s->started[i] = !rv;
	node->error = rv ? f->err : (struct err){ 0 };
	return rv;
}

static bool has_session(const struct backup_source *s, unsigned i)
{
	const struct admin_client *client = s->nodes[i].client;

	return s->started[i] && client && !admin_client_is_closed(client);
}

int source_open(struct backup_source *s, struct ctl *c, struct failure *f)
{
	c->discovered = false;
	*s = (struct backup_source){ .c = c, .nodes = ctl_cluster(c)->nodes };
	s->n_nodes = ctl_cluster(c)->n;
	*f = (struct failure){ .err = s->nodes[0].error, .by_node = true };
	if (f->err.code == ERR_PERM)
		snprintf(f->name, sizeof f->name, "forbidden");
	for (unsigned i = 0; i < s->n_nodes; i++)
		s->nodes[i].timeout_ms = RESPONSE_TIMEOUT_MS;
	for (; s->preferred < s->n_nodes; s->preferred++)
		if (!s->nodes[s->preferred].error.code && !start_session(s, s->preferred, f))
			return 0;
	return f->err.code;
}

void source_close(struct backup_source *s)
{
	for (unsigned i = 0; i < s->n_nodes; i++) {
		admin_client_free(s->nodes[i].client);
		s->nodes[i].client = NULL;
		s->nodes[i].id = 0; /* The next discovery may find it at another address. */
		s->nodes[i].error = (struct err){ 0 };
	}
	json_decref(s->cluster);
}

int source_call(struct backup_source *s, unsigned i, json_t *request, json_t **response,
		struct failure *f)
{
	uint64_t began_us = clock_us(&clock_real);
	int rv = has_session(s, i) ? 0 : start_session(s, i, f);

	f->by_node = true;
	if (rv) {
		json_decref(request);
		return rv;
	}
	rv = admin_node_call(&s->nodes[i], request, response, f->name, &f->err);
	if (i == s->preferred)
		s->waited_us += clock_us(&clock_real) - began_us;
	if (rv && !f->name[0])
		s->nodes[i].error = f->err;
	/* The next connection needs a new session, and this one may have been replaced. */
	if (rv && (!f->name[0] || !strcmp(f->name, "rejected")))
		s->started[i] = false;
	return rv;
}

void source_notify(struct backup_source *s, unsigned node, json_t *request)
{
	struct failure ignored;
	json_t *response;

	if (!has_session(s, node))
		json_decref(request);
	else if (!source_call(s, node, request, &response, &ignored))
		json_decref(response);
}

/* A response explains more than a lost connection, and any other more than "not-found". */
static unsigned relevance(const struct failure *f)
{
	return !f->name[0] ? 1 : !strcmp(f->name, "not-found") ? 2 : 3;
}

int source_try_nodes(struct backup_source *s, source_attempt_cb *attempt, void *arg,
		     struct failure *f)
{
	struct failure reported = { 0 };
	unsigned start;

	if (s->waited_us > TURN_US) {
		s->preferred = (s->preferred + 1) % s->n_nodes;
		s->waited_us = 0;
	}
	start = s->preferred;
	for (unsigned i = 0; i < SOURCE_ROUNDS_MAX * s->n_nodes; i++) {
		unsigned node = (start + i) % s->n_nodes;

		/* The first round skips nodes that have failed, because each may cost a timeout. */
		if (i < s->n_nodes && s->nodes[node].error.code)
			continue;
		if (i && i % s->n_nodes == 0)
			usleep(SOURCE_ROUND_DELAY_US);
		*f = (struct failure){ 0 };
		if (!attempt(arg, node, f)) {
			s->waited_us = node == s->preferred ? s->waited_us : 0;
			s->preferred = node;
			return 0;
		}
		if (!f->by_node)
			return f->err.code;
		if (!reported.err.code || relevance(f) >= relevance(&reported))
			reported = *f;
	}
	*f = reported;
	return f->err.code;
}

struct any_call {
	struct backup_source *source;
	json_t *request, **response;
};

static int attempt_call(void *arg, unsigned node, struct failure *f)
{
	struct any_call *call = arg;

	return source_call(call->source, node, json_incref(call->request), call->response, f);
}

int source_call_any(struct backup_source *s, json_t *request, json_t **response, struct failure *f)
{
	struct any_call call = { s, request, response };
	int rv = source_try_nodes(s, attempt_call, &call, f);

	json_decref(request);
	return rv;
}

json_t *source_request(const char *command, uint32_t shard)
{
	return json_pack("{s:s,s:I}", "command", command, "shard", (json_int_t)shard);
}

int source_decode(const json_t *response, const char *name, struct buf *out, struct err *e)
{
	const json_t *text = json_object_get(response, name);

	if (!json_string_length(text) ||
	    !base64url_get(out, json_string_value(text), json_string_length(text)))
		return err_set(e, ERR_FORMAT, "invalid response: \"%s\" is not base64url", name);
	return 0;
}
