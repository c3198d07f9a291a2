/* `quipu lock`, and PIN entry for the registration lock. */
#include "tools/quipu/commands/pin.h"
#include "base/codec/base64.h"
#include "tools/lib/rest_sync.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

/* Reads a line without echo. Signal keys are disabled, because Ctrl-C would otherwise leave the
 * terminal with echo off. */
static bool read_without_echo(const char *prompt, char *line, int size)
{
	struct termios saved, silent;
	bool ok;

	if (tcgetattr(0, &saved))
		return false;
	silent = saved;
	silent.c_lflag &= ~(tcflag_t)(ECHO | ISIG);
	tcsetattr(0, TCSAFLUSH, &silent); /* before the prompt, so that no input is echoed */
	fputs(prompt, stderr);
	ok = fgets(line, size, stdin);
	tcsetattr(0, TCSAFLUSH, &saved);
	fputc('\n', stderr);
	return ok;
}

int pin_read(const struct options *o, const char *prompt, char pin[PIN_MAX + 1])
{
	char line[PIN_MAX + 3] = "";
	bool ok;
	size_t i, n;

	if (o->pin_file) {
		FILE *f = fopen(o->pin_file, "re");

		if (!f)
			return app_fail(o, "pin", "cannot read the PIN from %s: %m", o->pin_file);
		ok = fgets(line, sizeof line, f);
		fclose(f);
	} else if (isatty(0)) {
		ok = read_without_echo(prompt, line, sizeof line);
	} else {
		ok = fgets(line, sizeof line, stdin);
	}
	n = strcspn(line, "\r\n");
	for (i = 0; i < n; i++) /* Allow only ASCII, which every keyboard encodes identically. */
		ok &= line[i] > ' ' && line[i] < 0x7f;
	if (ok && n >= PIN_MIN && n <= PIN_MAX) {
		memcpy(pin, line, n);
		pin[n] = 0;
	} else {
		ok = false;
	}
	prim_wipe(line, sizeof line);
	return ok ? APP_OK :
		    app_fail(o, "pin", "a PIN must be %d to %d ASCII characters, without spaces",
			     PIN_MIN, PIN_MAX);
}

static json_t *encode_base64url(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *o;

	base64url_put(&b, p, n);
	o = json_stringn((const char *)b.data, b.len);
	prim_wipe_buf(&b);
	return o;
}

json_t *pin_derive_lock(const char *pin, const uint8_t salt[16], struct err *e)
{
	uint8_t lock[PRIM_KEY];
	json_t *o;

	if (key_wrap_hash_pin(lock, span_text(pin), salt, e))
		return NULL;
	o = encode_base64url(lock, sizeof lock);
	prim_wipe(lock, sizeof lock);
	return o;
}

/* ---- quipu lock -------------------------------------------------------------------------- */

struct key_search {
	const struct vault *vault;
	struct device_identity *identity;
	bool found;
};

static bool find_identity(void *arg, const struct store_op *op)
{
	struct key_search *s = arg;

	if (op->kind == STORE_ROW && !messenger_read_identity(s->vault, &op->row, s->identity))
		s->found = true;
	return !s->found;
}

/* Reads the device's keys without locking the store, so that a chat can keep running. */
static int read_identity(const struct app *a, struct device_identity *identity, struct err *e)
{
	struct key_search s = { a->vault, identity, false };
	char *path = app_store_path(&a->profile);
	int rv = a->vault ? store_file_scan(path, find_identity, &s, e) : 0;

	if (!rv && !s.found)
		rv = err_set(e, ERR_NOT_FOUND, "cannot sign the request: no device key in %s",
			     path);
	free(path);
	return rv;
}

static int put_lock(struct app *a, json_t *body)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	char *text = json_dumps(body, JSON_COMPACT);
	struct device_identity identity;
	const struct client_request r = { .method = "PUT",
					  .path = "/v1/accounts/me/lock",
					  .token = a->profile.token,
					  .body = text,
					  .body_len = strlen(text),
					  .signer = &identity };
	unsigned status = 0;
	struct err e;
	json_t *response = NULL;
	int rv = read_identity(a, &identity, &e);

	if (!rv)
		rv = rest_sync_call(&server, &r, &status, &response, &e);
	prim_wipe(&identity, sizeof identity);
	explicit_bzero(text, strlen(text));
	free(text);
	if (!rv)
		json_decref(response);
	if (rv && status == 403)
		return app_fail(a->opt, "forbidden",
				"only the primary device can change the registration lock");
	return rv ? app_fail(a->opt, "lock", "cannot change the registration lock: %s", e.msg) :
		    APP_OK;
}

static int enable_lock(struct app *a)
{
	const struct options *o = a->opt;
	char pin[PIN_MAX + 1], confirmation[PIN_MAX + 1];
	json_t *lock = NULL, *body;
	uint8_t salt[16];
	struct err e;
	int rv = pin_read(o, "New PIN: ", pin);

	if (!rv && !o->pin_file && isatty(0)) {
		rv = pin_read(o, "Confirm PIN: ", confirmation);
		if (!rv && strcmp(pin, confirmation))
			rv = app_fail(o, "pin", "the PINs do not match");
		prim_wipe(confirmation, sizeof confirmation);
	}
	if (!rv) {
		rand_fill(&rand_real, salt, sizeof salt);
		lock = pin_derive_lock(pin, salt, &e);
		if (!lock)
			rv = app_fail(o, "pin", "%s", e.msg);
	}
	prim_wipe(pin, sizeof pin);
	if (rv)
		return rv;
	body = json_pack("{s:o,s:o}", "salt", encode_base64url(salt, sizeof salt), "lock", lock);
	rv = put_lock(a, body);
	json_decref(body);
	return rv;
}

int cmd_lock(const struct options *o, int argc, char **argv)
{
	bool off = argc == 2 && strcmp(argv[1], "off") == 0;
	struct app a;
	json_t *empty;
	int rv;

	if (argc != 1 && !off)
		return cli_usage_error("usage: quipu lock [off]");
	rv = app_load_authenticated(&a, o);
	if (rv)
		return rv;
	if (off) {
		empty = json_object();
		rv = put_lock(&a, empty);
		json_decref(empty);
	} else {
		rv = enable_lock(&a);
	}
	if (!rv && o->json)
		view_print_json(stdout, json_pack("{s:s,s:b}", "event", "lock", "on", !off));
	else if (!rv)
		puts(off ? "Registration lock is off." :
			   "Registration lock is on. You will need this PIN to register "
			   "your number again.\n"
			   "If you forget it, you must wait until all your devices have "
			   "been inactive for 7 days.");
	app_release(&a);
	return rv;
}
