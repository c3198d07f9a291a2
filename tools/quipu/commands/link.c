/* link: this account on one device more.  Two texts go from screen to screen:
 *
 *	primary device                          new device
 *	quipu link           INVITATION ----->  quipu --name N --gateway URL link INVITATION
 *	                                        makes its keys, offers them to the server
 *	                     <----- CODE        and shows a hash of them
 *	same hash?  The longer list, signed;
 *	a grant, sealed to these keys --------> opens it, and has a profile
 *	six digits                              the same six digits
 *	old messages (tools/quipu/history_transfer.h) ----------------->
 *
 * The invitation is the account and its identity, both public: the new device proves its
 * keys for that account and no other (e2ee.md 4), and the proof comes with the code.
 *
 * And `devices remove`, which is the way back. */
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

#define PROOF "&p="  /* behind the code of linking.h */
#define WAITS_MAX 40 /* of 8 s: as long as the server keeps an offer */

static json_t *text_of(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return o;
}

static bool fixed(const char *s, size_t len, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool good = s && base64url_get(&b, s, len) && b.len == n;

	if (good)
		memcpy(out, b.data, n);
	buf_release(&b);
	return good;
}

static bool member(const json_t *o, const char *name, void *out, size_t n)
{
	const json_t *v = json_object_get(o, name);

	return fixed(json_string_value(v), json_string_length(v), out, n);
}

static int call(const struct once *once, const char *method, const char *path, const char *token,
		const void *body, size_t n, json_t **answer, struct err *e)
{
	const struct request r = {
		.method = method, .path = path, .token = token, .body = body, .body_len = n
	};
	unsigned status;

	return once_call(once, &r, &status, answer, e);
}

/* Takes ownership of `body`. If `a` is not NULL, its device authenticates and signs. */
static int call_json(const struct once *once, const char *method, const char *path,
		     const struct app *a, json_t *body, json_t **answer, struct err *e)
{
	char *text = json_dumps(body, JSON_COMPACT);
	const struct request r = { .method = method,
				   .path = path,
				   .token = a ? a->profile.token : NULL,
				   .signer = a ? crypt_identity(a->crypt) : NULL,
				   .body = text,
				   .body_len = strlen(text) };
	unsigned status;
	int rv = once_call(once, &r, &status, answer, e);

	json_decref(body);
	free(text);
	return rv;
}

static void path_of(char out[64], const uint8_t id[LINKING_ID])
{
	struct buf b = BUF_INIT;

	base64url_put(&b, id, LINKING_ID);
	snprintf(out, 64, "/v1/devices/link/%.*s", (int)b.len, (const char *)b.data);
	buf_release(&b);
}

static void told(const struct options *o, const char *digits, const char *what)
{
	if (o->json)
		view_print_json(stdout,
				json_pack("{s:s,s:s}", "event", "linked", "digits", digits));
	else
		printf("%s  The other screen shows the same digits: %.3s %.3s\n", what, digits,
		       digits + 3);
}

/* ---- the device that is there --------------------------------------------- */

static bool read_code(const char *line, struct linking_code *code, uint8_t proof[SIGN_LEN])
{
	const char *p = strstr(line, PROOF);
	size_t n = strcspn(line, "\r\n");

	return p && linking_qr_read(code, line, (size_t)(p - line)) == 0 &&
	       fixed(p + 3, n - (size_t)(p + 3 - line), proof, SIGN_LEN);
}

static int put_list(struct app *a, const struct once *once, struct err *e)
{
	struct buf list = BUF_INIT, body = BUF_INIT;
	json_t *o = NULL;
	int rv;

	crypt_own_list(a->crypt, &list);
	directory_put_list(&body, &list);
	rv = call(once, "PUT", "/v1/devices/list", a->profile.token, body.data, body.len, &o, e);
	json_decref(o);
	buf_release(&list);
	buf_release(&body);
	return rv;
}

/* Some may have been removed, and not by us: no list may name them any more. */
static int see_devices(struct app *a, const struct once *once, struct err *e)
{
	uint32_t there[DEVLIST_DEVICES_MAX];
	json_t *o = NULL, *v;
	unsigned n = 0;
	size_t i;
	int rv = call(once, "GET", "/v1/devices", a->profile.token, NULL, 0, &o, e);

	json_array_foreach(json_object_get(o, "devices"), i, v)
		if (n < DEVLIST_DEVICES_MAX)
			there[n++] = (uint32_t)json_integer_value(json_object_get(v, "device"));
	if (!rv)
		crypt_devices_are(a->crypt, there, n);
	json_decref(o);
	return rv;
}

/* Ask, list, seal: each may be repeated. */
static int let_in(struct app *a, const struct linking_code *code, const uint8_t proof[SIGN_LEN],
		  char digits[LINKING_DIGITS + 1], uint32_t *device, struct err *e)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	struct buf list = BUF_INIT, sealed = BUF_INIT;
	struct linking_grant g = { .account = a->profile.account };
	struct linking_offer offer;
	struct crypt_person me;
	json_t *o = NULL;
	char path[64];
	int rv;

	path_of(path, code->id);
	rv = call(&once, "GET", path, NULL, NULL, 0, &o, e);
	memcpy(offer.id, code->id, sizeof offer.id);
	if (!rv && (!member(o, "xwing", offer.kem, sizeof offer.kem) ||
		    !member(o, "identity", offer.ik, sizeof offer.ik) ||
		    !member(o, "auth_key", offer.auth, sizeof offer.auth)))
		rv = err_set(e, ERR_FORMAT, "the server's answer is not one");
	json_decref(o);
	/* Before anything is done for these keys: are they those of the other screen? */
	if (!rv) {
		struct linking_code now;

		linking_code_of(&now, &offer);
		if (!prim_equal(now.h, code->h, sizeof now.h))
			rv = err_set(e, ERR_CHECKSUM,
				     "the server shows other keys than the "
				     "new device: nothing was sent to them");
	}
	/* Who has just registered may not have a list there that another could follow. */
	if (!rv)
		rv = put_list(a, &once, e);
	if (!rv) {
		rv = call_json(&once, "PUT", path, a, json_object(), &o, e);
		*device = (uint32_t)json_integer_value(json_object_get(o, "device"));
		json_decref(o);
	}
	if (!rv)
		rv = see_devices(a, &once, e);
	if (!rv)
		rv = crypt_list_device(a->crypt, *device, offer.ik, offer.auth, proof, e);
	if (!rv)
		rv = put_list(a, &once, e);
	if (!rv) {
		crypt_own_list(a->crypt, &list);
		crypt_person(a->crypt, a->profile.account, &me);
		memcpy(g.aik, me.aik, sizeof g.aik);
		g.list = span_of(list.data, list.len);
		crypt_state_key(a->crypt, g.state_key);
		rv = linking_seal(&offer, code, &g, &rand_real, &sealed, digits, e);
	}
	if (!rv) {
		rv = call_json(&once, "PUT", path, a,
			       json_pack("{s:o}", "sealed", text_of(sealed.data, sealed.len)), &o,
			       e);
		json_decref(o);
	}
	prim_wipe(g.state_key, sizeof g.state_key);
	buf_release(&list);
	buf_release(&sealed);
	return rv;
}

static int invite(const struct options *o)
{
	char digits[LINKING_DIGITS + 1], line[512];
	uint8_t proof[SIGN_LEN], both[8 + PRIM_KEY];
	struct linking_code code;
	struct crypt_person me;
	struct buf b = BUF_INIT;
	uint32_t device = 0;
	struct app a;
	struct err e;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	crypt_person(a.crypt, a.profile.account, &me);
	put_be64(both, a.profile.account);
	memcpy(both + 8, me.aik, PRIM_KEY);
	base64url_put(&b, both, sizeof both);
	buf_u8(&b, 0);
	if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:s}", "event", "invitation", "invitation",
						  (const char *)b.data));
	else
		printf("on the new device:\n\n  quipu --name %s --gateway %s link %s\n\n"
		       "the code that it shows: ",
		       a.profile.name, a.profile.gateways[0], (const char *)b.data);
	fflush(stdout);
	buf_release(&b);
	if (!fgets(line, sizeof line, stdin) || !read_code(line, &code, proof))
		rv = app_fail(o, "code", "that is not the code of a new device");
	else if (let_in(&a, &code, proof, digits, &device, &e))
		rv = app_fail(o, "link", "%s", e.msg);
	else
		told(o, digits, "Linked.");
	fflush(stdout);
	/* It begins with what the others share; all that changes from now on comes to it. */
	if (!rv)
		snapshot_exchange(&a, NULL);
	a.status = rv ? rv : old_send(&a, device);
	app_close(&a);
	return a.status;
}

/* ---- a device that is lost ------------------------------------------------ */

static bool listed(const struct app *a, uint32_t device)
{
	struct crypt_person me;
	unsigned i;

	crypt_person(a->crypt, a->profile.account, &me);
	for (i = 0; i < me.devices && me.device[i].device != device; i++)
		;
	return i < me.devices;
}

/* First it can do nothing more, then nobody writes to it any more.  Both may be repeated. */
int link_remove(const struct options *o, uint32_t device)
{
	struct app a;
	struct once once;
	struct request r = { .method = "DELETE" };
	struct err e;
	unsigned status = 0;
	json_t *answer = NULL;
	char path[64];
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	once = (struct once){ a.profile.gateways, a.profile.n_gateways, a.profile.ca };
	snprintf(path, sizeof path, "/v1/devices/%u", device);
	r.path = path;
	r.token = a.profile.token;
	r.signer = crypt_identity(a.crypt);
	rv = once_call(&once, &r, &status, &answer, &e);
	json_decref(answer);
	if (rv && status == 404 && listed(&a, device))
		rv = 0; /* the first time ended half way */
	if (!rv)
		rv = see_devices(&a, &once, &e);
	if (!rv)
		rv = crypt_unlist_device(a.crypt, device, &e);
	if (!rv)
		rv = put_list(&a, &once, &e);
	if (rv)
		rv = app_fail(o, "devices", "%s", e.msg);
	else if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:I}", "event", "removed", "device",
						  (json_int_t)device));
	else
		printf("device %u is removed: it is logged out, and nobody writes to it\n", device);
	a.status = rv;
	app_close(&a);
	return a.status;
}

/* ---- the new one ---------------------------------------------------------- */

struct joining {
	const struct options *opt;
	struct once once;
	struct identity id;
	struct linking_offer offer;
	uint8_t seed[LINKING_KEM_SEED], refresh[32];
	uint64_t account;
};

static int make_offer(struct joining *j, struct err *e)
{
	uint8_t hash[SHA256_LEN];
	json_t *o = NULL;
	int rv;

	linking_start(&j->offer, j->seed, &rand_real);
	memcpy(j->offer.ik, j->id.ik.public, PRIM_KEY);
	memcpy(j->offer.auth, j->id.auth.public, PRIM_KEY);
	rand_fill(&rand_real, j->refresh, sizeof j->refresh);
	sha256(j->refresh, sizeof j->refresh, hash);
	rv = call_json(
		&j->once, "POST", "/v1/devices/link", NULL,
		json_pack("{s:o,s:o,s:o,s:o}", "xwing", text_of(j->offer.kem, sizeof j->offer.kem),
			  "identity", text_of(j->offer.ik, PRIM_KEY), "auth_key",
			  text_of(j->offer.auth, PRIM_KEY), "refresh", text_of(hash, sizeof hash)),
		&o, e);
	if (!rv && !member(o, "id", j->offer.id, sizeof j->offer.id))
		rv = err_set(e, ERR_FORMAT, "the server's answer is not one");
	json_decref(o);
	return rv;
}

static void show_code(const struct joining *j, const uint8_t aik[PRIM_KEY])
{
	char qr[LINKING_QR + 1];
	uint8_t proof[SIGN_LEN];
	struct linking_code code;
	struct buf b = BUF_INIT;

	linking_code_of(&code, &j->offer);
	linking_qr(qr, &code);
	devlist_prove(proof, j->account, aik, j->offer.auth, &j->id.ik);
	buf_printf(&b, "%s" PROOF, qr);
	base64url_put(&b, proof, sizeof proof);
	buf_u8(&b, 0);
	if (j->opt->json)
		view_print_json(stdout, json_pack("{s:s,s:s}", "event", "code", "code",
						  (const char *)b.data));
	else {
		puts("scan or type this on the other device, within 5 minutes:\n");
		qr_show(j->opt, (const char *)b.data);
		printf("%s\n\n", (const char *)b.data);
	}
	fflush(stdout);
	buf_release(&b);
}

/* The answer with the grant in it. */
static int await_grant(struct joining *j, json_t **o, struct err *e)
{
	char path[64], wait[80];
	int i, rv = 0;

	path_of(path, j->offer.id);
	/* A call has 10 s (client/uv/rest.h). */
	snprintf(wait, sizeof wait, "%s?wait=8", path);
	for (i = 0; !rv && i < WAITS_MAX; i++) {
		rv = call(&j->once, "GET", wait, NULL, NULL, 0, o, e);
		if (rv || json_object_get(*o, "sealed"))
			return rv;
		json_decref(*o);
		*o = NULL;
	}
	return rv ? rv : err_set(e, ERR_TIMEOUT, "nobody has let this device in");
}

static int keep(struct joining *j, uint32_t device, const struct linking_grant *g, struct err *e)
{
	const struct crypt_grant grant = { .list = g->list.p,
					   .list_len = g->list.n,
					   .state_key = g->state_key };
	const struct options *o = j->opt;
	json_t *gateways = json_array(), *json;
	struct profile p;
	unsigned i;
	int rv;

	for (i = 0; i < o->n_gateways; i++)
		json_array_append_new(gateways, json_string(o->gateway[i]));
	/* The token comes by the first renewal. */
	json = json_pack("{s:i,s:s,s:o,s:I,s:s,s:o,s:o,s:{}}", "version", 1, "name", o->name,
			 "account", view_id(j->account), "device", (json_int_t)device, "token", "-",
			 "refresh", text_of(j->refresh, 32), "gateways", gateways, "contacts");
	if (o->ca) {
		char *ca = realpath(o->ca, NULL);

		json_object_set_new(json, "ca", json_string(ca ? ca : o->ca));
		free(ca);
	}
	rv = profile_make(&p, o->home, json, e);
	if (rv)
		return rv;
	rv = app_keep_identity(&p, &j->id, &grant, e);
	if (!rv)
		rv = profile_save(&p, e);
	profile_release(&p);
	return rv;
}

static int join(struct joining *j, const uint8_t aik[PRIM_KEY], char *digits, struct err *e)
{
	struct buf sealed = BUF_INIT, clear = BUF_INIT;
	struct linking_grant g;
	json_t *o = NULL;
	const char *s;
	int rv = make_offer(j, e);

	if (rv)
		return rv;
	show_code(j, aik);
	rv = await_grant(j, &o, e);
	s = json_string_value(json_object_get(o, "sealed"));
	if (!rv && (!s || !base64url_get(&sealed, s, strlen(s))))
		rv = err_set(e, ERR_FORMAT, "the server's answer is not one");
	if (!rv)
		rv = linking_open(&j->offer, j->seed, sealed.data, sealed.len, &clear, &g, digits,
				  e);
	/* Both screens are the user's: what they said must be what was sealed. */
	if (!rv && (g.account != j->account || memcmp(g.aik, aik, PRIM_KEY) != 0))
		rv = err_set(e, ERR_IDENTITY, "the grant is for another account");
	if (!rv)
		rv = keep(j, (uint32_t)json_integer_value(json_object_get(o, "device")), &g, e);
	json_decref(o);
	buf_release(&sealed);
	prim_wipe_buf(&clear);
	return rv;
}

static int accept_invitation(const struct options *o, const char *text)
{
	struct joining *j = xcalloc(1, sizeof *j);
	char digits[LINKING_DIGITS + 1], *path = xasprintf("%s/profile.json", o->home);
	uint8_t both[8 + PRIM_KEY];
	bool linked = false;
	struct err e;
	int rv;

	j->opt = o;
	j->once = (struct once){ o->gateway, o->n_gateways, o->ca };
	if (access(path, F_OK) == 0) {
		rv = app_fail(o, "exists", "%s is there already", path);
	} else if (!fixed(text, strlen(text), both, sizeof both)) {
		rv = app_usage("link takes what `quipu link` shows on the other device");
	} else {
		j->account = get_be64(both);
		identity_make(&j->id, SUITES_ALL, &rand_real);
		rv = join(j, both + 8, digits, &e) ? app_fail(o, "link", "%s", e.msg) : APP_OK;
		if (!rv)
			told(o, digits, "This device is linked.");
		linked = !rv;
	}
	prim_wipe(j, sizeof *j);
	free(j);
	free(path);
	fflush(stdout);
	return linked ? old_receive(o) : rv;
}

/* Old messages once more, for a device that is there. */
static int send_history(const struct options *o, const char *device)
{
	uint32_t n = (uint32_t)strtoul(device, NULL, 10);
	struct app a;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	if (n == a.profile.device || !listed(&a, n))
		a.status = app_fail(o, "not-found", "`quipu devices` shows no other device %s",
				    device);
	else
		a.status = old_send(&a, n);
	app_close(&a);
	return a.status;
}

int cmd_link(const struct options *o, int argc, char **argv)
{
	if (argc == 1)
		return invite(o);
	if (argc == 3 && strcmp(argv[1], "history") == 0)
		return send_history(o, argv[2]);
	if (argc != 2)
		return app_usage("link takes nothing, or what the other device shows");
	if (o->n_gateways == 0 || !o->name || !person_name_ok(o->name))
		return app_usage("link on a new device needs --name and --gateway");
	return accept_invitation(o, argv[1]);
}
