/* `quipu link`, which adds a device to an account, and `quipu devices remove`.
 *
 * The user copies two strings between the devices:
 *
 *  1. The primary device prints an invitation: the account ID and its public identity key.
 *  2. The new device generates keys and posts them to the server as a link request. It
 *     prints a code: a hash of the keys, and a proof that binds them to this one account.
 *  3. The primary device checks the keys against the code, signs a device list that
 *     includes them, and uploads a grant encrypted to them. The grant holds the
 *     account's public identity key, the new device list and the key of the account
 *     state. The REST API calls the encrypted grant "sealed".
 *  4. The new device decrypts the grant and saves its profile.
 *  5. Both devices display the same six digits, and the primary device sends the message
 *     history (tools/quipu/history_transfer.h). */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/proto/devlist.h"
#include "base/crypto/hash.h"
#include "client/messenger/directory.h"
#include "client/e2ee/linking.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/qr.h"
#include "tools/quipu/history_transfer.h"
#include "tools/quipu/snapshot.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PROOF_SEPARATOR "&p=" /* separates the link code from the proof */
#define POLLS_MAX 40	      /* 8 s each, which covers the lifetime of a link request */

static json_t *encode_base64url(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return o;
}

static bool decode_exact(const char *s, size_t len, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool ok = s && base64url_get(&b, s, len) && b.len == n;

	if (ok)
		memcpy(out, b.data, n);
	buf_release(&b);
	return ok;
}

static bool decode_field(const json_t *o, const char *name, void *out, size_t n)
{
	const json_t *v = json_object_get(o, name);

	return decode_exact(json_string_value(v), json_string_length(v), out, n);
}

static int send_request(const struct rest_sync *server, const char *method, const char *path,
			const char *token, const void *body, size_t n, json_t **response,
			struct err *e)
{
	const struct client_request r = {
		.method = method, .path = path, .token = token, .body = body, .body_len = n
	};
	unsigned status;

	return rest_sync_call(server, &r, &status, response, e);
}

/* Takes ownership of `body`. If `a` is not NULL, its device authenticates and signs. */
static int send_json(const struct rest_sync *server, const char *method, const char *path,
		     const struct app *a, json_t *body, json_t **response, struct err *e)
{
	char *text = json_dumps(body, JSON_COMPACT);
	const struct client_request r = { .method = method,
					  .path = path,
					  .token = a ? a->profile.token : NULL,
					  .signer = a ? messenger_identity(a->messenger) : NULL,
					  .body = text,
					  .body_len = strlen(text) };
	unsigned status;
	int rv = rest_sync_call(server, &r, &status, response, e);

	json_decref(body);
	free(text);
	return rv;
}

static void format_link_path(char out[64], const uint8_t id[LINKING_ID])
{
	struct buf b = BUF_INIT;

	base64url_put(&b, id, LINKING_ID);
	snprintf(out, 64, "/v1/devices/link/%.*s", (int)b.len, (const char *)b.data);
	buf_release(&b);
}

static void show_linked(const struct options *o, const char *digits, const char *headline)
{
	if (o->json)
		view_print_json(stdout,
				json_pack("{s:s,s:s}", "event", "linked", "digits", digits));
	else
		printf("%s Check that the other device shows the same digits: %.3s %.3s\n",
		       headline, digits, digits + 3);
}

/* ---- Primary device ---------------------------------------------------------------------- */

static bool parse_code(const char *line, struct linking_code *code, uint8_t proof[SIGN_LEN])
{
	const char *p = strstr(line, PROOF_SEPARATOR);
	size_t n = strcspn(line, "\r\n");

	return p && linking_qr_parse(code, line, (size_t)(p - line)) == 0 &&
	       decode_exact(p + 3, n - (size_t)(p + 3 - line), proof, SIGN_LEN);
}

static int publish_device_list(struct app *a, const struct rest_sync *server, struct err *e)
{
	struct buf list = BUF_INIT, body = BUF_INIT;
	json_t *o = NULL;
	int rv;

	messenger_encode_own_list(a->messenger, &list);
	directory_encode_list(&body, &list);
	rv = send_request(server, "PUT", "/v1/devices/list", a->profile.token, body.data, body.len,
			  &o, e);
	json_decref(o);
	buf_release(&list);
	buf_release(&body);
	return rv;
}

/* Fetches the active devices, so that the next device list omits any that were removed
 * elsewhere. */
static int refresh_devices(struct app *a, const struct rest_sync *server, struct err *e)
{
	uint32_t active[DEVLIST_DEVICES_MAX];
	json_t *o = NULL, *v;
	unsigned n = 0;
	size_t i;
	int rv = send_request(server, "GET", "/v1/devices", a->profile.token, NULL, 0, &o, e);

	json_array_foreach(json_object_get(o, "devices"), i, v)
		if (n < DEVLIST_DEVICES_MAX)
			active[n++] = (uint32_t)json_integer_value(json_object_get(v, "device"));
	if (!rv)
		messenger_set_registered_devices(a->messenger, active, n);
	json_decref(o);
	return rv;
}

/* Approves the link request, publishes the new device list and uploads the grant. Each step is
 * idempotent. */
static int approve_device(struct app *a, const struct linking_code *code,
			  const uint8_t proof[SIGN_LEN], char digits[LINKING_DIGITS + 1],
			  uint32_t *device, struct err *e)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	struct buf list = BUF_INIT, ciphertext = BUF_INIT;
	struct linking_grant g = { .account = a->profile.account };
	struct linking_request link_request;
	struct messenger_contact_info me;
	json_t *o = NULL;
	char path[64];
	int rv;

	format_link_path(path, code->id);
	rv = send_request(&server, "GET", path, NULL, NULL, 0, &o, e);
	memcpy(link_request.id, code->id, sizeof link_request.id);
	if (!rv && (!decode_field(o, "xwing", link_request.kem, sizeof link_request.kem) ||
		    !decode_field(o, "identity", link_request.ik, sizeof link_request.ik) ||
		    !decode_field(o, "auth_key", link_request.auth, sizeof link_request.auth)))
		rv = err_set(e, ERR_FORMAT,
			     "cannot link device: the link request has missing or malformed keys");
	json_decref(o);
	/* Verify the server's copy of the keys against the code before using them. */
	if (!rv) {
		struct linking_code actual;

		linking_code_from_request(&actual, &link_request);
		if (!prim_equal(actual.h, code->h, sizeof actual.h))
			rv = err_set(e, ERR_CHECKSUM,
				     "cannot link device: the keys that the server returned "
				     "do not match the link code");
	}
	/* A new account may not have published its first list yet, which the next one must
	 * extend. */
	if (!rv)
		rv = publish_device_list(a, &server, e);
	if (!rv) {
		rv = send_json(&server, "PUT", path, a, json_object(), &o, e);
		*device = (uint32_t)json_integer_value(json_object_get(o, "device"));
		json_decref(o);
	}
	if (!rv)
		rv = refresh_devices(a, &server, e);
	if (!rv)
		rv = messenger_add_device(a->messenger, *device, link_request.ik, link_request.auth,
					  proof, e);
	if (!rv)
		rv = publish_device_list(a, &server, e);
	if (!rv) {
		messenger_encode_own_list(a->messenger, &list);
		messenger_get_contact(a->messenger, a->profile.account, &me);
		memcpy(g.aik, me.aik, sizeof g.aik);
		g.list = span_of(list.data, list.len);
		messenger_state_key(a->messenger, g.state_key);
		rv = linking_encrypt_grant(&link_request, code, &g, &rand_real, &ciphertext, digits,
					   e);
	}
	if (!rv) {
		rv = send_json(&server, "PUT", path, a,
			       json_pack("{s:o}", "sealed",
					 encode_base64url(ciphertext.data, ciphertext.len)),
			       &o, e);
		json_decref(o);
	}
	prim_wipe(g.state_key, sizeof g.state_key);
	buf_release(&list);
	buf_release(&ciphertext);
	return rv;
}

static int invite_device(const struct options *o)
{
	char digits[LINKING_DIGITS + 1], line[512];
	uint8_t proof[SIGN_LEN], invitation[8 + PRIM_KEY];
	struct linking_code code;
	struct messenger_contact_info me;
	struct buf b = BUF_INIT;
	uint32_t device = 0;
	struct app a;
	struct err e;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	messenger_get_contact(a.messenger, a.profile.account, &me);
	put_be64(invitation, a.profile.account);
	memcpy(invitation + 8, me.aik, PRIM_KEY);
	base64url_put(&b, invitation, sizeof invitation);
	buf_u8(&b, 0);
	if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:s}", "event", "invitation", "invitation",
						  (const char *)b.data));
	else
		printf("Run this on the new device:\n"
		       "\n"
		       "  quipu link --name %s --gateway %s %s\n"
		       "\n"
		       "Enter the code that it shows: ",
		       a.profile.name, a.profile.gateways[0], (const char *)b.data);
	fflush(stdout);
	buf_release(&b);
	if (!fgets(line, sizeof line, stdin) || !parse_code(line, &code, proof))
		rv = app_fail(o, "code", "cannot link device: invalid link code");
	else if (approve_device(&a, &code, proof, digits, &device, &e))
		rv = app_fail(o, "link", "%s", e.msg);
	else
		show_linked(o, digits, "Linked.");
	fflush(stdout);
	/* Upload the account state for the new device. Later changes reach it as messages. */
	if (!rv)
		snapshot_sync(&a, NULL);
	a.status = rv ? rv : history_transfer_send(&a, device);
	app_close(&a);
	return a.status;
}

/* ---- Removing a device ------------------------------------------------------------------- */

static bool is_listed(const struct app *a, uint32_t device)
{
	struct messenger_contact_info me;
	unsigned i;

	messenger_get_contact(a->messenger, a->profile.account, &me);
	for (i = 0; i < me.devices && me.device[i].device != device; i++)
		;
	return i < me.devices;
}

/* Revokes the device's access, then publishes a device list without it so that senders stop
 * encrypting for it. Both steps are idempotent. */
int link_remove_device(const struct options *o, uint32_t device)
{
	struct app a;
	struct rest_sync server;
	struct client_request r = { .method = "DELETE" };
	struct err e;
	unsigned status = 0;
	json_t *response = NULL;
	char path[64];
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	server = (struct rest_sync){ a.profile.gateways, a.profile.n_gateways, a.profile.ca };
	snprintf(path, sizeof path, "/v1/devices/%u", device);
	r.path = path;
	r.token = a.profile.token;
	r.signer = messenger_identity(a.messenger);
	rv = rest_sync_call(&server, &r, &status, &response, &e);
	json_decref(response);
	if (rv && status == 404 && is_listed(&a, device))
		rv = 0; /* an earlier attempt stopped after the first step */
	if (!rv)
		rv = refresh_devices(&a, &server, &e);
	if (!rv)
		rv = messenger_remove_device(a.messenger, device, &e);
	if (!rv)
		rv = publish_device_list(&a, &server, &e);
	if (rv)
		rv = app_fail(o, "devices", "cannot remove device %u: %s", device, e.msg);
	else if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:I}", "event", "removed", "device",
						  (json_int_t)device));
	else
		printf("Removed device %u. It is logged out and will receive no more "
		       "messages.\n",
		       device);
	a.status = rv;
	app_close(&a);
	return a.status;
}

/* ---- New device -------------------------------------------------------------------------- */

struct new_device {
	const struct options *opt;
	struct rest_sync server;
	struct device_identity id;
	struct linking_request link_request;
	uint8_t seed[LINKING_KEM_SEED]; /* private key that decrypts the grant */
	uint8_t refresh[32];		/* secret with which the device obtains access tokens */
	uint64_t account;
};

static int post_link_request(struct new_device *dev, struct err *e)
{
	uint8_t hash[SHA256_LEN];
	json_t *o = NULL;
	int rv;

	linking_start(&dev->link_request, dev->seed, &rand_real);
	memcpy(dev->link_request.ik, dev->id.ik.public, PRIM_KEY);
	memcpy(dev->link_request.auth, dev->id.auth.public, PRIM_KEY);
	rand_fill(&rand_real, dev->refresh, sizeof dev->refresh);
	sha256(dev->refresh, sizeof dev->refresh, hash);
	rv = send_json(
		&dev->server, "POST", "/v1/devices/link", NULL,
		json_pack("{s:o,s:o,s:o,s:o}", "xwing",
			  encode_base64url(dev->link_request.kem, sizeof dev->link_request.kem),
			  "identity", encode_base64url(dev->link_request.ik, PRIM_KEY), "auth_key",
			  encode_base64url(dev->link_request.auth, PRIM_KEY), "refresh",
			  encode_base64url(hash, sizeof hash)),
		&o, e);
	if (!rv && !decode_field(o, "id", dev->link_request.id, sizeof dev->link_request.id))
		rv = err_set(e, ERR_FORMAT,
			     "cannot link device: response field \"id\" is missing or malformed");
	json_decref(o);
	return rv;
}

/* Prints the link code. `aik` is the account's public identity key, from the invitation. */
static void show_code(const struct new_device *dev, const uint8_t aik[PRIM_KEY])
{
	char qr[LINKING_QR + 1];
	uint8_t proof[SIGN_LEN];
	struct linking_code code;
	struct buf b = BUF_INIT;

	linking_code_from_request(&code, &dev->link_request);
	linking_qr_format(qr, &code);
	devlist_prove(proof, dev->account, aik, dev->link_request.auth, &dev->id.ik);
	buf_printf(&b, "%s" PROOF_SEPARATOR, qr);
	base64url_put(&b, proof, sizeof proof);
	buf_u8(&b, 0);
	if (dev->opt->json)
		view_print_json(stdout, json_pack("{s:s,s:s}", "event", "code", "code",
						  (const char *)b.data));
	else {
		puts("Scan or enter this code on your primary device within 5 minutes:\n");
		qr_show(dev->opt, (const char *)b.data);
		printf("%s\n\n", (const char *)b.data);
	}
	fflush(stdout);
	buf_release(&b);
}

/* Long-polls the link request until the response, stored in *o, contains the grant. */
static int await_grant(struct new_device *dev, json_t **o, struct err *e)
{
	char path[64], wait[80];
	int i, rv = 0;

	format_link_path(path, dev->link_request.id);
	/* Stay below the REST client's timeout of 10 s. */
	snprintf(wait, sizeof wait, "%s?wait=8", path);
	for (i = 0; !rv && i < POLLS_MAX; i++) {
		rv = send_request(&dev->server, "GET", wait, NULL, NULL, 0, o, e);
		if (rv || json_object_get(*o, "sealed"))
			return rv;
		json_decref(*o);
		*o = NULL;
	}
	return rv ? rv :
		    err_set(e, ERR_TIMEOUT,
			    "cannot link device: timed out waiting for approval "
			    "from the primary device");
}

static int save_profile(struct new_device *dev, uint32_t device, const struct linking_grant *g,
			struct err *e)
{
	const struct messenger_grant grant = { .list = g->list.p,
					       .list_len = g->list.n,
					       .state_key = g->state_key };
	const struct options *o = dev->opt;
	json_t *gateways = json_array(), *json;
	struct profile p;
	unsigned i;
	int rv;

	for (i = 0; i < o->n_gateways; i++)
		json_array_append_new(gateways, json_string(o->gateway[i]));
	/* The token is a dummy value until the first renewal. */
	json = json_pack("{s:i,s:s,s:o,s:I,s:s,s:o,s:o,s:{}}", "version", 1, "name", o->name,
			 "account", view_id(dev->account), "device", (json_int_t)device, "token",
			 "-", "refresh", encode_base64url(dev->refresh, 32), "gateways", gateways,
			 "contacts");
	if (o->ca) {
		char *ca = realpath(o->ca, NULL);

		json_object_set_new(json, "ca", json_string(ca ? ca : o->ca));
		free(ca);
	}
	rv = profile_from_json(&p, o->home, json, e);
	if (rv)
		return rv;
	rv = app_save_identity(&p, &dev->id, &grant, e);
	if (!rv)
		rv = profile_save(&p, e);
	profile_release(&p);
	return rv;
}

static int join_account(struct new_device *dev, const uint8_t aik[PRIM_KEY], char *digits,
			struct err *e)
{
	struct buf ciphertext = BUF_INIT, plaintext = BUF_INIT;
	struct linking_grant g;
	json_t *o = NULL;
	const char *s;
	int rv = post_link_request(dev, e);

	if (rv)
		return rv;
	show_code(dev, aik);
	rv = await_grant(dev, &o, e);
	s = json_string_value(json_object_get(o, "sealed"));
	if (!rv && (!s || !base64url_get(&ciphertext, s, strlen(s))))
		rv = err_set(e, ERR_FORMAT,
			     "cannot link device: response field \"sealed\" is missing or not "
			     "base64url");
	if (!rv)
		rv = linking_decrypt_grant(&dev->link_request, dev->seed, ciphertext.data,
					   ciphertext.len, &plaintext, &g, digits, e);
	/* The invitation came from the user, not the server, so the grant must match it. */
	if (!rv && (g.account != dev->account || memcmp(g.aik, aik, PRIM_KEY) != 0))
		rv = err_set(e, ERR_IDENTITY,
			     "cannot link device: the approval is for a different account");
	if (!rv)
		rv = save_profile(dev, (uint32_t)json_integer_value(json_object_get(o, "device")),
				  &g, e);
	json_decref(o);
	buf_release(&ciphertext);
	prim_wipe_buf(&plaintext);
	return rv;
}

static int accept_invitation(const struct options *o, const char *text)
{
	struct new_device *dev = xcalloc(1, sizeof *dev);
	char digits[LINKING_DIGITS + 1], *path = xasprintf("%s/profile.json", o->home);
	uint8_t invitation[8 + PRIM_KEY];
	bool linked = false;
	struct err e;
	int rv;

	dev->opt = o;
	dev->server = (struct rest_sync){ o->gateway, o->n_gateways, o->ca };
	if (access(path, F_OK) == 0) {
		rv = app_fail(o, "exists",
			      "cannot link device: %s already exists; choose another directory "
			      "with --home",
			      path);
	} else if (!decode_exact(text, strlen(text), invitation, sizeof invitation)) {
		rv = cli_usage_error(
			"invalid invitation: run `quipu link` on your primary device to get "
			"one");
	} else {
		dev->account = get_be64(invitation);
		identity_generate(&dev->id, SUITES_ALL, &rand_real);
		rv = join_account(dev, invitation + 8, digits, &e) ?
			     app_fail(o, "link", "%s", e.msg) :
			     APP_OK;
		if (!rv)
			show_linked(o, digits, "This device is linked.");
		linked = !rv;
	}
	prim_wipe(dev, sizeof *dev);
	free(dev);
	free(path);
	fflush(stdout);
	return linked ? history_transfer_receive(o) : rv;
}

/* Sends the message history again to a device that is already linked. */
int cmd_link_history(const struct options *o, int argc, char **argv)
{
	const char *device = argv[1];
	uint32_t n = (uint32_t)strtoul(device, NULL, 10);
	struct app a;
	int rv = app_open(&a, o, NULL, NULL);

	(void)argc;
	if (rv)
		return rv;
	if (n == a.profile.device || !is_listed(&a, n))
		a.status = app_fail(o, "not-found",
				    "cannot send history: %s is not one of your other devices; see "
				    "`quipu devices`",
				    device);
	else
		a.status = history_transfer_send(&a, n);
	app_close(&a);
	return a.status;
}

int cmd_link(const struct options *o, int argc, char **argv)
{
	if (argc == 1)
		return invite_device(o);
	if (o->n_gateways == 0 || !o->name || !user_name_valid(o->name))
		return cli_usage_error(
			"linking a new device requires --gateway and a valid --name");
	return accept_invitation(o, argv[1]);
}
