/* The new device's side of linking. devices.c has the primary device's side.
 *
 *  1. The primary device shows an invitation (link_text.h).
 *  2. This device generates keys, posts them to the server as a link request, and shows a code.
 *  3. The primary device uploads a grant that is encrypted to these keys. The grant holds the
 *     account's public identity key, the new device list and the key of the account state. The
 *     REST API calls it "sealed".
 *  4. This device decrypts the grant, fetches the account state and publishes its prekeys. */
#include "base/alloc.h"
#include "client/account/account.h"
#include "client/account/link_text.h"
#include "client/quipu_devices.h"

#include <stdlib.h>
#include <string.h>

#define POLL_QUERY "?wait=8" /* in seconds; below the timeout of a request */
#define POLLS_MAX 40	     /* covers the lifetime of a link request */

struct pending_link {
	struct link_invitation invitation;
	char name[QUIPU_NAME_MAX + 1];
	struct device_identity identity;
	struct linking_request request;
	uint8_t seed[LINKING_KEM_SEED]; /* private key that decrypts the grant */
	uint8_t refresh[32];		/* secret with which the device obtains access tokens */
};

struct link_op {
	struct account_op base;
	struct pending_link link;
	char **code;
	struct quipu_link *out;
	unsigned polls;
};

void link_discard(struct account *a)
{
	if (!a->pending_link)
		return;
	prim_wipe(a->pending_link, sizeof *a->pending_link);
	free(a->pending_link);
	a->pending_link = NULL;
}

/* ---- The request ------------------------------------------------------------------------- */

static char *build_code(const struct pending_link *link)
{
	struct buf b = BUF_INIT;
	struct link_code code;
	char *text;

	linking_code_from_request(&code.qr, &link->request);
	devlist_prove(code.proof, link->invitation.account, link->invitation.aik,
		      link->request.auth, &link->identity.ik);
	link_code_format(&b, &code);
	text = result_string((const char *)b.data);
	buf_release(&b);
	return text;
}

static void on_request_posted(struct runtime_op *common, const struct runtime_response *r)
{
	struct link_op *op = (struct link_op *)common;
	struct account *a = common->q->account_module;

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot link device");
		return;
	}
	if (!json_get_bytes(json_object_get(r->json, "id"), op->link.request.id, LINKING_ID)) {
		runtime_op_fail(
			common, QUIPU_ERR_SERVER, "link",
			"cannot link device: response field \"id\" is missing or malformed");
		return;
	}
	link_discard(a);
	a->pending_link = xmalloc(sizeof *a->pending_link);
	*a->pending_link = op->link;
	*op->code = build_code(&op->link);
	runtime_op_succeed(common);
}

static void post_request(struct link_op *op)
{
	struct runtime_request request = { .method = "POST",
					   .path = "/v1/devices/link",
					   .anonymous = true };
	struct rand *rand = op->base.common.q->rand;
	struct pending_link *link = &op->link;
	uint8_t hash[SHA256_LEN];

	identity_generate(&link->identity, SUITES_OFFERED, rand);
	linking_start(&link->request, link->seed, rand);
	memcpy(link->request.ik, link->identity.ik.public, PRIM_KEY);
	memcpy(link->request.auth, link->identity.auth.public, PRIM_KEY);
	rand_fill(rand, link->refresh, sizeof link->refresh);
	sha256(link->refresh, sizeof link->refresh, hash);
	request.json = json_pack(
		"{s:o,s:o,s:o,s:o}", "xwing", json_bytes(link->request.kem, LINKING_KEM_PK),
		"identity", json_bytes(link->request.ik, PRIM_KEY), "auth_key",
		json_bytes(link->request.auth, PRIM_KEY), "refresh", json_bytes(hash, sizeof hash));
	runtime_op_request(&op->base.common, &request, on_request_posted);
}

int quipu_link_request(struct quipu *q, const char *invitation, const char *name, char **code,
		       struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct link_op) };
	char checked_name[QUIPU_NAME_MAX + 1];
	struct link_invitation parsed;
	struct quipu_error error;
	struct link_op *op;

	*code = NULL;
	if (runtime_check_replaceable(q, &error))
		return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	if (!link_invitation_parse(&parsed, invitation))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "invitation",
					 "cannot link device: invalid invitation");
	if (q->account && q->account != parsed.account)
		return runtime_op_reject(user, QUIPU_ERR_EXISTS, "exists",
					 "cannot link device: it holds the history of a different "
					 "account than the invitation's");
	if (account_copy_name(q, checked_name, name, user))
		return user->error.code;
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	op->code = code;
	op->link.invitation = parsed;
	memcpy(op->link.name, checked_name, sizeof checked_name);
	post_request(op);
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

/* The long poll runs without the device lock. The remaining steps need it, so a second operation
 * performs them and reports the outcome. */
static void install_device(struct link_op *op, const struct linking_grant *g)
{
	static const struct runtime_op_type type = { .size = sizeof(struct account_op),
						     .needs = RUNTIME_DEVICE,
						     .poll = account_op_poll };
	const struct sessions_grant grant = { g->list.data, g->list.len, g->state_key };
	const struct runtime_new_device d = { .account = g->account,
					      .device = op->out->device,
					      .name = op->link.name,
					      .refresh = op->link.refresh,
					      .identity = &op->link.identity,
					      .grant = &grant };
	struct runtime_op *common = &op->base.common;
	struct quipu_op attempt = { 0 };
	struct account_op *setup = runtime_op_start(common->q, &type, &attempt);

	if (!setup) {
		account_op_fail(common, &attempt.error);
		return;
	}
	setup->common.user = common->user;
	common->user = NULL;
	runtime_op_succeed(common);
	if (runtime_install_device(common->q, &d, &attempt.error)) {
		account_op_fail(&setup->common, &attempt.error);
		return;
	}
	link_discard(common->q->account_module);
	snapshot_sync(setup, publish_prekeys);
}

static void accept_grant(struct link_op *op, const json_t *response)
{
	json_int_t device = json_integer_value(json_object_get(response, "device"));
	const struct link_invitation *invitation = &op->link.invitation;
	struct buf ciphertext = BUF_INIT, plaintext = BUF_INIT;
	struct runtime_op *common = &op->base.common;
	struct linking_grant g;
	struct err e;

	op->out->device = (uint32_t)device;
	if (device <= 0 || device > UINT32_MAX ||
	    !json_get_buf(json_object_get(response, "sealed"), &ciphertext))
		runtime_op_fail(common, QUIPU_ERR_SERVER, "link",
				"cannot link device: response field \"sealed\" or \"device\" is "
				"malformed");
	else if (linking_decrypt_grant(&op->link.request, op->link.seed, ciphertext.data,
				       ciphertext.len, &plaintext, &g, op->out->digits, &e))
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "link", "%s", e.msg);
	/* The invitation came from the user, not the server, so the grant must match it. */
	else if (g.account != invitation->account || memcmp(g.aik, invitation->aik, PRIM_KEY) != 0)
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "link",
				"cannot link device: the approval is for a different account");
	else
		install_device(op, &g);
	prim_wipe(&g, sizeof g);
	buf_release(&ciphertext);
	prim_wipe_buf(&plaintext);
}

static void poll_for_grant(struct link_op *op);

static void on_polled(struct runtime_op *common, const struct runtime_response *r)
{
	struct link_op *op = (struct link_op *)common;

	if (r->ok && json_object_get(r->json, "sealed"))
		accept_grant(op, r->json);
	else if (r->ok && ++op->polls < POLLS_MAX)
		poll_for_grant(op);
	else if (r->ok || r->status == 404)
		runtime_op_fail(
			common, QUIPU_ERR_TIMEOUT, "link",
			"cannot link device: timed out waiting for approval from the primary "
			"device");
	else
		runtime_op_fail_response(common, r, "cannot link device");
}

static void poll_for_grant(struct link_op *op)
{
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = { .method = "GET", .path = path, .anonymous = true };

	link_format_path(path, op->link.request.id, POLL_QUERY);
	runtime_op_request(&op->base.common, &request, on_polled);
}

int quipu_link_await(struct quipu *q, struct quipu_link *link, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct link_op) };
	const struct pending_link *pending = q->account_module->pending_link;
	struct link_op *op;

	if (!pending)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "link",
					 "cannot link device: no link request is pending");
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	op->link = *pending;
	op->out = link;
	poll_for_grant(op);
	return QUIPU_OK;
}
