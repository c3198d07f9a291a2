/* register: a phone number becomes an account, and this home its first device.
 *
 *	number -> verification -> a code comes by text message -> typed here -> account
 *	-> its keys are published
 *
 * A number that was locked takes its PIN, too (tools/quipu/commands/pin.h).
 *
 * The device's keys are made before, as the account is bound to them; tokens are short,
 * and renewed with the secret that stands in the profile (tools/quipu/token_refresh.c). */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "tools/lib/keyfile.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/commands/pin.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct joining {
	const struct options *opt;
	struct once once;
	char path[700];
};

static int try(struct joining *j, const char *method, const char *path, json_t *body,
	       unsigned *status, json_t **answer, struct err *e)
{
	char *text = json_dumps(body, JSON_COMPACT);
	struct request r = {
		.method = method, .path = path, .body = text, .body_len = text ? strlen(text) : 0
	};
	int rv = once_ask(&j->once, &r, status, answer, e);

	json_decref(body);
	free(text);
	return rv;
}

static int call(struct joining *j, const char *method, const char *path, json_t *body,
		json_t **answer)
{
	unsigned status;
	struct err e;

	if (try(j, method, path, body, &status, answer, &e) == 0)
		return APP_OK;
	json_decref(*answer);
	*answer = NULL;
	return app_fail(j->opt, "register", "%s", e.msg);
}

/* Whoever carries the code may want something solved first, and says what. */
static int ask_for_code(struct joining *j)
{
	json_t *body = json_pack("{s:s}", "locale", "en"), *o;
	char line[2100];
	unsigned status;
	struct err e;

	while (try(j, "POST", j->path, body, &status, &o, &e)) {
		json_decref(o);
		if (status != 428 || j->opt->json)
			return app_fail(j->opt, "register", "%s", e.msg);
		printf("%s\nthe answer: ", e.msg);
		fflush(stdout);
		if (!fgets(line, sizeof line, stdin))
			return app_fail(j->opt, "register", "no answer was given");
		line[strcspn(line, "\r\n")] = 0;
		body = json_pack("{s:s,s:s}", "locale", "en", "answer", line);
	}
	json_decref(o);
	return APP_OK;
}

/* The code, as it was sent: typed, or the first line of stdin. */
static bool read_code(const struct options *o, const char *number, char code[8])
{
	char line[64];
	size_t n;

	if (!o->json && isatty(0)) {
		printf("the code that %s was sent: ", number);
		fflush(stdout);
	}
	if (!fgets(line, sizeof line, stdin))
		return false;
	n = strspn(line, "0123456789");
	if (n != 6)
		return false;
	memcpy(code, line, 6);
	code[6] = 0;
	return true;
}

static json_t *bytes(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return o;
}

/* ---- the lock ------------------------------------------------------------------ */

/* Whoever had the number before, mostly the same person, has locked it. */
static json_t *unlock(struct joining *j, const json_t *problem, bool again)
{
	const char *salt = json_string_value(json_object_get(problem, "salt"));
	json_int_t days = (json_integer_value(json_object_get(problem, "wait")) + 86399) / 86400;
	const struct options *o = j->opt;
	struct buf b = BUF_INIT;
	char pin[PIN_MAX + 1];
	json_t *lock = NULL;
	struct err e;

	if (again && (o->pin_file || !isatty(0))) {
		app_fail(o, "registration-lock", "that is not the PIN of this number");
		return NULL;
	}
	if (again)
		fputs("that is not it\n", stderr);
	else if (!o->json && !o->pin_file)
		fprintf(stderr,
			"this number has a lock: its PIN, please.  Forgotten?  It ends in "
			"%d days, if no\ndevice of the account is used until then\n",
			(int)days);
	if (!salt || !base64url_get(&b, salt, strlen(salt)) || b.len != 16)
		app_fail(o, "register", "the server's answer is not one");
	else if (pin_read(o, "PIN: ", pin) == APP_OK && !(lock = pin_lock(pin, b.data, &e)))
		app_fail(o, "pin", "%s", e.msg);
	prim_wipe(pin, sizeof pin);
	buf_release(&b);
	return lock;
}

/* Takes `form`. */
static int make_account(struct joining *j, json_t *form, json_t **answer)
{
	bool again = false;
	unsigned status;
	json_t *lock;
	struct err e;

	while (try(j, "POST", "/v1/accounts", json_incref(form), &status, answer, &e)) {
		lock = status == 423 ? unlock(j, *answer, again) : NULL;
		if (status != 423)
			app_fail(j->opt, "register", "%s", e.msg);
		json_decref(*answer);
		if (!lock) {
			json_decref(form);
			return APP_FAILED;
		}
		json_object_set_new(form, "lock", lock);
		again = true;
	}
	json_decref(form);
	return APP_OK;
}

/* Account and keys into the home: what is lost before this is only a number that can be
 * registered again. */
static int settle(struct joining *j, const struct identity *id, const uint8_t refresh[32],
		  const json_t *answer, const char *number)
{
	const char *account = json_string_value(json_object_get(answer, "account"));
	json_t *gateways = json_array(), *json;
	const struct options *o = j->opt;
	struct profile p;
	struct err e;
	unsigned i;
	int rv;

	for (i = 0; i < o->n_gateways; i++)
		json_array_append_new(gateways, json_string(o->gateway[i]));
	json = json_pack("{s:i,s:s,s:s,s:O,s:O,s:o,s:o,s:s,s:{}}", "version", 1, "name", o->name,
			 "account", account ? account : "", "device",
			 json_object_get(answer, "device"), "token",
			 json_object_get(answer, "token"), "refresh", bytes(refresh, 32),
			 "gateways", gateways, "number", number, "contacts");
	if (json && o->ca) {
		char *ca = realpath(o->ca, NULL);

		json_object_set_new(json, "ca", json_string(ca ? ca : o->ca));
		free(ca);
	}
	if (!json)
		return app_fail(o, "register", "the server's answer is not one");
	if (profile_make(&p, o->home, json, &e))
		return app_fail(o, "profile", "%s", e.msg);
	rv = app_keep_identity(&p, id, NULL, &e);
	if (!rv)
		rv = profile_save(&p, &e);
	if (rv)
		rv = app_fail(o, "profile", "%s", e.msg);
	else if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:s,s:s,s:I}", "event", "registered",
						  "name", p.name, "account", account, "device",
						  (json_int_t)p.device));
	else
		printf("%s is account %s, device %u; profile in %s\n", p.name, account, p.device,
		       p.path);
	profile_release(&p);
	return rv;
}

static int join(struct joining *j, const char *number)
{
	uint8_t refresh[32], hash[SHA256_LEN];
	json_t *start = NULL, *o = NULL;
	struct identity id;
	const char *ticket;
	char code[8];
	int rv = call(j, "POST", "/v1/verification", json_pack("{s:s}", "number", number), &start);

	ticket = json_string_value(json_object_get(start, "id"));
	if (!rv && !ticket)
		rv = app_fail(j->opt, "register", "the server's answer is not one");
	if (!rv) {
		snprintf(j->path, sizeof j->path, "/v1/verification/%.600s/code", ticket);
		rv = ask_for_code(j);
	}
	if (!rv && !read_code(j->opt, number, code))
		rv = app_fail(j->opt, "code", "a code has six digits");
	if (!rv) {
		rv = call(j, "PUT", j->path, json_pack("{s:s}", "code", code), &o);
		json_decref(o);
	}
	if (!rv) {
		identity_make(&id, SUITES_ALL, &rand_real);
		rand_fill(&rand_real, refresh, sizeof refresh);
		sha256(refresh, sizeof refresh, hash);
		rv = make_account(j,
				  json_pack("{s:s,s:o,s:o,s:o}", "verification", ticket, "identity",
					    bytes(id.ik.public, 32), "auth_key",
					    bytes(id.auth.public, 32), "refresh", bytes(hash, 32)),
				  &o);
		if (!rv) {
			rv = settle(j, &id, refresh, o, number);
			json_decref(o);
		}
		identity_release(&id);
		prim_wipe(refresh, sizeof refresh);
	}
	json_decref(start);
	return rv;
}

static void on_ready(struct app *a)
{
	app_leave(a, APP_OK);
}

/* Nobody can write to an account without keys. */
static int publish(const struct options *o)
{
	struct app a;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	a.ready = on_ready;
	rv = app_run(&a);
	app_close(&a);
	return rv;
}

int cmd_register(const struct options *o, int argc, char **argv)
{
	struct joining j = { .opt = o, .once = { o->gateway, o->n_gateways, o->ca } };
	char *path;
	int there, rv;

	if (argc != 2 || argv[1][0] != '+')
		return app_usage("register takes a phone number: +49...");
	if (o->n_gateways == 0 || !o->name || !person_name_ok(o->name))
		return app_usage("register needs --name and --gateway");
	path = xasprintf("%s/profile.json", o->home);
	there = access(path, F_OK) == 0;
	free(path);
	if (there)
		return app_fail(o, "exists", "%s has a profile already", o->home);
	rv = join(&j, argv[1]);
	return rv ? rv : publish(o);
}
