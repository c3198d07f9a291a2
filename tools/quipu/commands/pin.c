#include "tools/quipu/commands/pin.h"
#include "base/codec/base64.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

/* A line that the terminal does not show.  Signals wait, or it would never show any again. */
static bool unseen(const char *question, char *line, int size)
{
	struct termios before, now;
	bool good;

	if (tcgetattr(0, &before))
		return false;
	now = before;
	now.c_lflag &= ~(tcflag_t)(ECHO | ISIG);
	tcsetattr(0, TCSAFLUSH, &now); /* before it asks, or a quick answer is shown */
	fputs(question, stderr);
	good = fgets(line, size, stdin);
	tcsetattr(0, TCSAFLUSH, &before);
	fputc('\n', stderr);
	return good;
}

int pin_read(const struct options *o, const char *question, char pin[PIN_MAX + 1])
{
	char line[PIN_MAX + 3] = "";
	bool good;
	size_t i, n;

	if (o->pin_file) {
		FILE *f = fopen(o->pin_file, "re");

		if (!f)
			return app_fail(o, "pin", "%s: %m", o->pin_file);
		good = fgets(line, sizeof line, f);
		fclose(f);
	} else if (isatty(0)) {
		good = unseen(question, line, sizeof line);
	} else {
		good = fgets(line, sizeof line, stdin);
	}
	n = strcspn(line, "\r\n");
	for (i = 0; i < n; i++) /* what another keyboard types as other bytes is left out */
		good &= line[i] > ' ' && line[i] < 0x7f;
	if (good && n >= PIN_MIN && n <= PIN_MAX) {
		memcpy(pin, line, n);
		pin[n] = 0;
	} else {
		good = false;
	}
	prim_wipe(line, sizeof line);
	return good ? APP_OK :
		      app_fail(o, "pin",
			       "a PIN has %d to %d digits, or letters without "
			       "accents",
			       PIN_MIN, PIN_MAX);
}

static json_t *text64(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	prim_wipe_buf(&b);
	return o;
}

json_t *pin_lock(const char *pin, const uint8_t salt[16], struct err *e)
{
	uint8_t lock[PRIM_KEY];
	json_t *o;

	if (passbox_lock(lock, span_text(pin), salt, e))
		return NULL;
	o = text64(lock, sizeof lock);
	prim_wipe(lock, sizeof lock);
	return o;
}

/* ---- the verb ---------------------------------------------------------------- */

struct key_search {
	const struct vault *vault;
	struct identity *identity;
	bool found;
};

static bool find_identity(void *arg, const struct store_op *op)
{
	struct key_search *s = arg;

	if (op->kind == STORE_ROW && !crypt_read_identity(s->vault, &op->row, s->identity))
		s->found = true;
	return !s->found;
}

/* Reads the device's keys without locking the store, so that a chat can keep running. */
static int read_identity(const struct app *a, struct identity *identity, struct err *e)
{
	struct key_search s = { a->vault, identity, false };
	char *path = app_log_path(&a->profile);
	int rv = a->vault ? store_file_scan(path, find_identity, &s, e) : 0;

	if (!rv && !s.found)
		rv = err_set(e, ERR_NOT_FOUND, "cannot sign the request: no device key in %s",
			     path);
	free(path);
	return rv;
}

static int tell_server(struct app *a, json_t *body)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	char *text = json_dumps(body, JSON_COMPACT);
	struct identity identity;
	const struct request r = { .method = "PUT",
				   .path = "/v1/accounts/me/lock",
				   .token = a->profile.token,
				   .body = text,
				   .body_len = strlen(text),
				   .signer = &identity };
	unsigned status = 0;
	struct err e;
	json_t *none = NULL;
	int rv = read_identity(a, &identity, &e);

	if (!rv)
		rv = once_call(&once, &r, &status, &none, &e);
	prim_wipe(&identity, sizeof identity);
	explicit_bzero(text, strlen(text));
	free(text);
	if (!rv)
		json_decref(none);
	if (rv && status == 403)
		return app_fail(a->opt, "forbidden",
				"only the device that registered the account "
				"can do that");
	return rv ? app_fail(a->opt, "lock", "%s", e.msg) : APP_OK;
}

static int close_it(struct app *a)
{
	const struct options *o = a->opt;
	char pin[PIN_MAX + 1], again[PIN_MAX + 1];
	json_t *lock = NULL, *body;
	uint8_t salt[16];
	struct err e;
	int rv = pin_read(o, "a PIN: ", pin);

	if (!rv && !o->pin_file && isatty(0)) {
		rv = pin_read(o, "once more: ", again);
		if (!rv && strcmp(pin, again))
			rv = app_fail(o, "pin", "these were two different PINs");
		prim_wipe(again, sizeof again);
	}
	if (!rv) {
		rand_fill(&rand_real, salt, sizeof salt);
		lock = pin_lock(pin, salt, &e);
		if (!lock)
			rv = app_fail(o, "pin", "%s", e.msg);
	}
	prim_wipe(pin, sizeof pin);
	if (rv)
		return rv;
	body = json_pack("{s:o,s:o}", "salt", text64(salt, sizeof salt), "lock", lock);
	rv = tell_server(a, body);
	json_decref(body);
	return rv;
}

int cmd_lock(const struct options *o, int argc, char **argv)
{
	bool off = argc == 2 && strcmp(argv[1], "off") == 0;
	struct app a;
	json_t *none;
	int rv;

	if (argc != 1 && !off)
		return app_usage("lock takes nothing, or off");
	rv = app_signed_in(&a, o);
	if (rv)
		return rv;
	if (off) {
		none = json_object();
		rv = tell_server(&a, none);
		json_decref(none);
	} else {
		rv = close_it(&a);
	}
	if (!rv && o->json)
		view_print_json(stdout, json_pack("{s:s,s:b}", "event", "lock", "on", !off));
	else if (!rv)
		puts(off ? "your number has no lock any more" :
			   "locked: who registers your number anew must know the PIN.  Keep it: "
			   "without it\nyou wait until no device of yours was used for 7 days");
	app_release(&a);
	return rv;
}
