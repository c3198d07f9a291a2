/* `quipu register`: creates an account for a phone number, with this device as its primary
 * device.
 *
 * The server sends a verification code by SMS, which the user enters. The client then generates
 * the device's keys, creates the account and publishes its prekeys. A number with a
 * registration lock also requires the PIN (tools/quipu/commands/pin.h).
 *
 * The saved profile includes the secret that renews the short-lived access token
 * (tools/quipu/token_refresh.c). */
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

struct registration {
	const struct options *opt;
	struct rest_sync server;
	char path[700]; /* URL path at which the SMS code is requested and submitted */
};

static int send_request(struct registration *reg, const char *method, const char *path,
			json_t *body, unsigned *status, json_t **response, struct err *e)
{
	char *text = json_dumps(body, JSON_COMPACT);
	struct client_request r = {
		.method = method, .path = path, .body = text, .body_len = text ? strlen(text) : 0
	};
	int rv = rest_sync_call_raw(&reg->server, &r, status, response, e);

	json_decref(body);
	free(text);
	return rv;
}

static int send_or_report(struct registration *reg, const char *method, const char *path,
			  json_t *body, json_t **response)
{
	unsigned status;
	struct err e;

	if (send_request(reg, method, path, body, &status, response, &e) == 0)
		return APP_OK;
	json_decref(*response);
	*response = NULL;
	return app_fail(reg->opt, "register", "cannot register: %s", e.msg);
}

/* Requests the SMS. Status 428 carries a challenge that the user must solve first. */
static int request_code(struct registration *reg)
{
	json_t *body = json_pack("{s:s}", "locale", "en"), *o;
	char line[2100];
	unsigned status;
	struct err e;

	while (send_request(reg, "POST", reg->path, body, &status, &o, &e)) {
		json_decref(o);
		if (status != 428 || reg->opt->json)
			return app_fail(reg->opt, "register", "cannot register: %s", e.msg);
		printf("%s\nAnswer: ", e.msg);
		fflush(stdout);
		if (!fgets(line, sizeof line, stdin))
			return app_fail(reg->opt, "register",
					"cannot register: the challenge was not answered");
		line[strcspn(line, "\r\n")] = 0;
		body = json_pack("{s:s,s:s}", "locale", "en", "answer", line);
	}
	json_decref(o);
	return APP_OK;
}

/* Reads the six-digit verification code from stdin. */
static bool read_code(const struct options *o, const char *number, char code[8])
{
	char line[64];
	size_t n;

	if (!o->json && isatty(0)) {
		printf("Enter the code sent to %s: ", number);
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

static json_t *encode_base64url(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return o;
}

/* ---- Creating the account ---------------------------------------------------------------- */

/* Asks for the PIN of a locked number. `retry` means that the previous PIN was wrong. Returns
 * the value of the "lock" field, or NULL after printing an error. */
static json_t *prompt_for_lock(struct registration *reg, const json_t *problem, bool retry)
{
	const char *salt = json_string_value(json_object_get(problem, "salt"));
	json_int_t days = (json_integer_value(json_object_get(problem, "wait")) + 86399) / 86400;
	const struct options *o = reg->opt;
	struct buf b = BUF_INIT;
	char pin[PIN_MAX + 1];
	json_t *lock = NULL;
	struct err e;

	if (retry && (o->pin_file || !isatty(0))) {
		app_fail(o, "registration-lock", "cannot register: incorrect PIN");
		return NULL;
	}
	if (retry)
		fputs("Incorrect PIN. Try again.\n", stderr);
	else if (!o->json && !o->pin_file)
		fprintf(stderr,
			"This number has a registration lock. Enter its PIN to "
			"continue.\n"
			"If you forgot it, the lock expires in %d days, provided the "
			"account stays inactive.\n",
			(int)days);
	if (!salt || !base64url_get(&b, salt, strlen(salt)) || b.len != 16)
		app_fail(o, "register",
			 "cannot register: response field \"salt\" is missing or malformed");
	else if (pin_read(o, "PIN: ", pin) == APP_OK && !(lock = pin_derive_lock(pin, b.data, &e)))
		app_fail(o, "pin", "%s", e.msg);
	prim_wipe(pin, sizeof pin);
	buf_release(&b);
	return lock;
}

/* Creates the account, asking for the PIN if it is locked. Takes ownership of `form`. */
static int create_account(struct registration *reg, json_t *form, json_t **response)
{
	bool retry = false;
	unsigned status;
	json_t *lock;
	struct err e;

	while (send_request(reg, "POST", "/v1/accounts", json_incref(form), &status, response,
			    &e)) {
		lock = status == 423 ? prompt_for_lock(reg, *response, retry) : NULL;
		if (status != 423)
			app_fail(reg->opt, "register", "cannot register: %s", e.msg);
		json_decref(*response);
		if (!lock) {
			json_decref(form);
			return APP_FAILED;
		}
		json_object_set_new(form, "lock", lock);
		retry = true;
	}
	json_decref(form);
	return APP_OK;
}

/* Saves the profile and the keys. After a crash before this point, the user can simply register
 * again. */
static int save_account(struct registration *reg, const struct device_identity *id,
			const uint8_t refresh[32], const json_t *response, const char *number)
{
	const char *account = json_string_value(json_object_get(response, "account"));
	json_t *gateways = json_array(), *json;
	const struct options *o = reg->opt;
	struct profile p;
	struct err e;
	unsigned i;
	int rv;

	for (i = 0; i < o->n_gateways; i++)
		json_array_append_new(gateways, json_string(o->gateway[i]));
	json = json_pack(
		"{s:i,s:s,s:s,s:O,s:O,s:o,s:o,s:s,s:{}}", "version", 1, "name", o->name, "account",
		account ? account : "", "device", json_object_get(response, "device"), "token",
		json_object_get(response, "token"), "refresh", encode_base64url(refresh, 32),
		"gateways", gateways, "number", number, "contacts");
	if (json && o->ca) {
		char *ca = realpath(o->ca, NULL);

		json_object_set_new(json, "ca", json_string(ca ? ca : o->ca));
		free(ca);
	}
	if (!json)
		return app_fail(o, "register",
				"cannot register: the response has no device or token");
	if (profile_from_json(&p, o->home, json, &e))
		return app_fail(o, "profile", "%s", e.msg);
	rv = app_save_identity(&p, id, NULL, &e);
	if (!rv)
		rv = profile_save(&p, &e);
	if (rv)
		rv = app_fail(o, "profile", "%s", e.msg);
	else if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:s,s:s,s:I}", "event", "registered",
						  "name", p.name, "account", account, "device",
						  (json_int_t)p.device));
	else
		printf("Registered as %s (account %s, device %u). Profile saved in %s\n", p.name,
		       account, p.device, p.path);
	profile_release(&p);
	return rv;
}

static int register_number(struct registration *reg, const char *number)
{
	uint8_t refresh[32], hash[SHA256_LEN];
	json_t *start = NULL, *o = NULL;
	struct device_identity id;
	const char *verification;
	char code[8];
	int rv = send_or_report(reg, "POST", "/v1/verification",
				json_pack("{s:s}", "number", number), &start);

	verification = json_string_value(json_object_get(start, "id"));
	if (!rv && !verification)
		rv = app_fail(reg->opt, "register",
			      "cannot register: response field \"id\" is missing");
	if (!rv) {
		snprintf(reg->path, sizeof reg->path, "/v1/verification/%.600s/code", verification);
		rv = request_code(reg);
	}
	if (!rv && !read_code(reg->opt, number, code))
		rv = app_fail(reg->opt, "code", "the verification code must have six digits");
	if (!rv) {
		rv = send_or_report(reg, "PUT", reg->path, json_pack("{s:s}", "code", code), &o);
		json_decref(o);
	}
	if (!rv) {
		identity_generate(&id, SUITES_ALL, &rand_real);
		rand_fill(&rand_real, refresh, sizeof refresh);
		sha256(refresh, sizeof refresh, hash);
		rv = create_account(reg,
				    json_pack("{s:s,s:o,s:o,s:o}", "verification", verification,
					      "identity", encode_base64url(id.ik.public, 32),
					      "auth_key", encode_base64url(id.auth.public, 32),
					      "refresh", encode_base64url(hash, 32)),
				    &o);
		if (!rv) {
			rv = save_account(reg, &id, refresh, o, number);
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
	app_stop(a, APP_OK);
}

/* Publishes the device's keys, which other users need to send it messages. */
static int publish_keys(const struct options *o)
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
	struct registration reg = { .opt = o, .server = { o->gateway, o->n_gateways, o->ca } };
	char *path;
	int exists, rv;

	(void)argc;
	if (argv[1][0] != '+')
		return cli_usage_error(
			"register requires a phone number in international format, such as "
			"+4915112345678");
	if (o->n_gateways == 0 || !o->name || !user_name_valid(o->name))
		return cli_usage_error("register requires --gateway and a valid --name");
	path = xasprintf("%s/profile.json", o->home);
	exists = access(path, F_OK) == 0;
	free(path);
	if (exists)
		return app_fail(o, "exists",
				"cannot register: %s already contains a profile; choose another "
				"directory with --home",
				o->home);
	rv = register_number(&reg, argv[1]);
	return rv ? rv : publish_keys(o);
}
