/* The new device's side of linking. devices.c has the primary device's side, and
 * client/e2ee/account/linking.h describes the exchange.
 *
 * The device stores nothing until its user has confirmed the account and the grant is verified. It
 * then fetches the account state and publishes its prekeys. */
#include "base/alloc.h"
#include "client/account/link_relay.h"

#include <stdlib.h>

struct link_secrets {
	struct device_identity identity;
	uint8_t seed[LINKING_KEM_SEED]; /* private key that decrypts the offer */
	uint8_t refresh[32];		/* secret with which the device obtains access tokens */
};

/* The state between two operations. */
struct pending_link {
	struct linking_channel channel;
	struct link_secrets secrets;
};

struct join_op {
	struct link_op link;
	struct link_secrets secrets;
	char **code;
	struct quipu_link *out;
};

static const struct runtime_op_type join_type = { .size = sizeof(struct join_op),
						  .release = link_relay_release };

void link_discard(struct account *a)
{
	if (!a->pending_link)
		return;
	prim_wipe(a->pending_link, sizeof *a->pending_link);
	free(a->pending_link);
	a->pending_link = NULL;
}

static void finish_step(struct join_op *op)
{
	struct account *a = op->link.base.common.q->account_module;

	link_discard(a);
	a->pending_link = xmalloc(sizeof *a->pending_link);
	a->pending_link->channel = op->link.channel;
	a->pending_link->secrets = op->secrets;
	runtime_op_succeed(&op->link.base.common);
}

/* Each exchange has one operation at a time, and one offer. The server could otherwise replace the
 * offer while the user confirms it. */
static struct join_op *start_step(struct quipu *q, bool has_offer, struct quipu_link *out,
				  struct quipu_op *user)
{
	const struct pending_link *pending = q->account_module->pending_link;
	struct join_op *op;

	if (!pending || (pending->channel.offer.account != 0) != has_offer) {
		runtime_op_reject(user, QUIPU_ERR_INVALID, "link",
				  "cannot link device: no %s is pending",
				  has_offer ? "offer" : "link request");
		return NULL;
	}
	op = runtime_op_start(q, &join_type, user);
	if (!op)
		return NULL;
	op->link.channel = pending->channel;
	op->secrets = pending->secrets;
	op->out = out;
	link_discard(q->account_module);
	return op;
}

/* ---- The request ------------------------------------------------------------------------- */

static void on_request_posted(struct runtime_op *common, const struct runtime_response *r)
{
	struct join_op *op = (struct join_op *)common;
	struct linking_code *code = &op->link.channel.code;
	struct buf text = BUF_INIT;

	if (!r->ok || !json_get_bytes(json_object_get(r->json, "id"), code->id, LINKING_ID)) {
		runtime_op_fail_response(common, r, "cannot link device");
		return;
	}
	linking_code_format(&text, code);
	*op->code = result_string((const char *)text.data);
	prim_wipe_buf(&text);
	finish_step(op);
}

static void post_request(struct quipu *q, struct join_op *op)
{
	struct runtime_request request = { .method = "POST",
					   .path = "/v1/devices/link",
					   .anonymous = true };
	struct linking_request *keys = &op->link.channel.request;
	struct link_secrets *secrets = &op->secrets;
	uint8_t hash[SHA256_LEN];

	identity_generate(&secrets->identity, SUITES_OFFERED, q->rand);
	memcpy(keys->ik, secrets->identity.ik.public, PRIM_KEY);
	memcpy(keys->auth, secrets->identity.auth.public, PRIM_KEY);
	linking_start(&op->link.channel, secrets->seed, q->rand);
	rand_fill(q->rand, secrets->refresh, sizeof secrets->refresh);
	sha256(secrets->refresh, sizeof secrets->refresh, hash);
	request.json = json_pack(
		"{s:o,s:o,s:o,s:o}", "xwing", json_bytes(keys->kem, LINKING_KEM_PK), "identity",
		json_bytes(keys->ik, PRIM_KEY), "auth_key", json_bytes(keys->auth, PRIM_KEY),
		"refresh", json_bytes(hash, sizeof hash));
	runtime_op_request(&op->link.base.common, &request, on_request_posted);
}

int quipu_link_request(struct quipu *q, const char *device_name, char **code, struct quipu_op *user)
{
	char name[QUIPU_NAME_MAX + 1];
	struct quipu_error error;
	struct join_op *op;

	*code = NULL;
	if (runtime_check_replaceable(q, &error))
		return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	if (account_copy_name(q, name, device_name ? device_name : "", user))
		return user->error.code;
	op = runtime_op_start(q, &join_type, user);
	if (!op)
		return user->error.code;
	op->code = code;
	memcpy(op->link.channel.code.name, name, strlen(name));
	post_request(q, op);
	return QUIPU_OK;
}

/* ---- The offer --------------------------------------------------------------------------- */

static void on_offer(struct link_op *link)
{
	struct join_op *op = (struct join_op *)link;
	const struct quipu *q = link->base.common.q;
	int rv = linking_receive_offer(&link->channel, op->secrets.seed, buf_bytes(&link->message));

	if (rv || !link_describe(&link->channel, op->out))
		link_relay_reject(link, rv ? rv : ERR_FORMAT);
	else if (q->account && q->account != op->out->account)
		runtime_op_fail(&link->base.common, QUIPU_ERR_EXISTS, "exists",
				"cannot link device: it holds the history of a different account");
	else
		finish_step(op);
}

int quipu_link_await(struct quipu *q, struct quipu_link *link, struct quipu_op *user)
{
	struct join_op *op = start_step(q, false, link, user);

	if (!op)
		return user->error.code;
	link_relay_receive(&op->link, "offer", on_offer);
	return QUIPU_OK;
}

/* ---- The grant --------------------------------------------------------------------------- */

/* The heartbeat gives the primary device a session, so the history need not wait for its next
 * claim of prekeys. */
static void finish_linking(struct account_op *op)
{
	sessions_send_heartbeat(op->common.q->sessions, op->common.q->account);
	runtime_op_succeed(&op->common);
}

static void publish_prekeys(struct account_op *op)
{
	account_await_publication(op, "the device is linked, but its keys are not published yet",
				  finish_linking);
}

static void install_device(struct join_op *op, const struct linking_grant *g)
{
	static const struct runtime_op_type type = { .size = sizeof(struct account_op),
						     .needs = RUNTIME_DEVICE,
						     .poll = account_op_poll };
	const struct runtime_new_device d = {
		.account = g->list.account,
		.device = devlist_find_identity(&g->list, op->link.channel.request.ik)->device,
		.name = op->out->account_name,
		.refresh = op->secrets.refresh,
		.identity = &op->secrets.identity,
		.grant = g,
	};
	struct quipu *q = op->link.base.common.q;
	struct quipu_op attempt = { 0 };
	struct account_op *setup = runtime_op_start(q, &type, &attempt);

	if (!account_op_hand_over(&op->link.base, setup, &attempt))
		return;
	op->out->device = d.device;
	if (runtime_check_replaceable(q, &attempt.error) ||
	    runtime_install_device(q, &d, &attempt.error))
		account_op_fail(&setup->common, &attempt.error);
	else
		snapshot_sync(setup, publish_prekeys);
}

static void on_grant(struct link_op *link)
{
	struct linking_grant g;
	int rv = linking_receive_grant(&link->channel, buf_bytes(&link->message), &g);

	if (rv)
		link_relay_reject(link, rv);
	else
		install_device((struct join_op *)link, &g);
	prim_wipe(&g, sizeof g);
}

static void await_grant(struct link_op *link)
{
	link_relay_receive(link, "grant", on_grant);
}

int quipu_link_accept(struct quipu *q, struct quipu_link *link, struct quipu_op *user)
{
	struct join_op *op = start_step(q, true, link, user);

	if (!op)
		return user->error.code;
	link_describe(&op->link.channel, link);
	linking_put_acceptance(&op->link.channel, &op->secrets.identity.ik, q->rand,
			       &op->link.message);
	link_relay_send(&op->link, "acceptance", await_grant);
	return QUIPU_OK;
}
