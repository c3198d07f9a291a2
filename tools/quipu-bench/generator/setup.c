/* Prepares a benchmark's contacts, identities and groups through the REST API. */
#include "base/alloc.h"
#include "base/codec/json_writer.h"
#include "base/minmax.h"
#include "base/proto/devlist.h"
#include "tools/quipu-bench/generator/setup.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RETRY_US 500000

void setup_open(struct setup_client *client, const char *gateway, const char *ca)
{
	http_client_open(&client->http);
	client->http.ca = ca;
	client->retries = 0;
	client->url = xasprintf("%s%.*s", ca ? "https://" : "", (int)strcspn(gateway, ","),
				gateway);
}

void setup_close(struct setup_client *client)
{
	http_client_close(&client->http);
	free(client->url);
}

/* Closes and sends the document of `body`, and releases its buffer. */
static int send_json(struct setup_client *client, const struct user *u, const char *method,
		     const char *path, struct json_writer *body, struct err *e)
{
	struct http_client_request r = { client->url, method, path, u->token,
					 .json = json_writer_close(body) };
	int rv = http_client_call(&client->http, &r, NULL, e);

	for (unsigned i = 0; rv == ERR_UNAVAILABLE && i < client->retries; i++) {
		usleep(RETRY_US);
		rv = http_client_call(&client->http, &r, NULL, e);
	}
	buf_release(body->out);
	return rv;
}

/* Sends an object whose only field holds `bytes` in base64url. */
static int send_bytes(struct setup_client *client, const struct user *u, const char *method,
		      const char *path, const char *field, const struct buf *bytes, struct err *e)
{
	struct buf body = BUF_INIT;
	struct json_writer w = json_writer_open(&body);

	json_put_base64url(&w, field, bytes->data, bytes->len);
	return send_json(client, u, method, path, &w, e);
}

int setup_contact(struct setup_client *client, const struct user *owner, uint64_t other,
		  bool blocked, struct err *e)
{
	struct buf body = BUF_INIT;
	struct json_writer w = json_writer_open(&body);
	char path[64];

	snprintf(path, sizeof path, "/v1/contacts/%016" PRIx64, other);
	json_put_bool(&w, blocked ? "blocked" : "accepted", true);
	return send_json(client, owner, "PUT", path, &w, e);
}

int setup_identity(struct setup_client *client, const struct user *owner,
		   struct setup_signer *identity, struct err *e)
{
	struct devlist *d = memset(&identity->list, 0, sizeof *d);
	struct sign_key aik, auth;
	struct buf b = BUF_INIT;
	int rv;

	sign_key_generate(&aik, &rand_real);
	sign_key_generate(&auth, &rand_real);
	sign_key_generate(&identity->key, &rand_real);
	d->account = owner->account;
	d->epoch = SETUP_LIST_EPOCH;
	d->n = 1;
	d->day = 20000;
	memcpy(d->aik, aik.public, SIGN_PUBLIC_LEN);
	d->devices[0].device = owner->device;
	d->devices[0].flags = DEVLIST_PRIMARY;
	d->devices[0].suites[0] = 2;
	memcpy(d->devices[0].identity, identity->key.public, SIGN_PUBLIC_LEN);
	memcpy(d->devices[0].auth, auth.public, SIGN_PUBLIC_LEN);
	devlist_prove(d->devices[0].proof, d->account, d->aik, auth.public, &identity->key);
	devlist_sign(d, &aik);
	devlist_encode(&b, d);
	rv = send_bytes(client, owner, "PUT", "/v1/devices/list", "list", &b, e);
	buf_release(&b);
	return rv;
}

int setup_change(struct setup_client *client, const struct user *actor,
		 const struct setup_signer *identity, struct groupchange *c,
		 struct groupstate *state, struct err *e)
{
	bool first = c->action == GROUPCHANGE_CREATE;
	struct buf b = BUF_INIT;
	char path[64];
	int rv;

	c->list = identity->list;
	if (first) {
		rand_fill(&rand_real, c->previous, sizeof c->previous);
		c->group = group_derive_id(&c->list, c->previous);
	}
	groupchange_sign(c, &identity->key, NULL);
	groupchange_encode(&b, c);
	snprintf(path, sizeof path, "/v1/groups/%016" PRIx64 "/changes", c->group);
	rv = send_bytes(client, actor, "POST", first ? "/v1/groups" : path, "change", &b, e);
	if (!rv && groupstate_apply(state, c))
		rv = err_set(e, ERR_INVALID, "cannot apply the group change locally");
	buf_release(&b);
	return rv;
}

/* Adds the members in several changes, each limited to GROUPCHANGE_TARGETS_MAX. */
int setup_group(struct setup_client *client, const struct user *owner,
		const struct setup_signer *identity, const struct user *members, unsigned n,
		struct groupstate *state, struct err *e)
{
	struct groupchange *c = xcalloc(1, sizeof *c);
	unsigned at, i;
	int rv = 0;

	memset(state, 0, sizeof *state);
	for (at = 0; at < n && !rv; at += c->n) {
		groupstate_init_change(state, c, at == 0 ? GROUPCHANGE_CREATE : GROUPCHANGE_ADD,
				       owner->account, owner->device);
		for (i = at; i < n && c->n < GROUPCHANGE_TARGETS_MAX; i++)
			c->targets[c->n++] = members[i].account;
		qsort(c->targets, c->n, sizeof c->targets[0], compare_u64);
		rv = setup_change(client, owner, identity, c, state, e);
	}
	free(c);
	return rv;
}
