/* Loads, validates and updates profile.json, the configuration of a native client's device. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/os/file.h"
#include "client/delivery/engine.h"
#include "client/delivery/upgrade.h"
#include "client/uv/profile.h"

#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#define FILE_MAX (1u << 20)

static int parse_gateways(struct device_profile *p, struct err *e)
{
	const json_t *list = json_object_get(p->json, "gateways");
	size_t i, n = json_array_size(list);

	if (n < 1 || n > QUIPU_GATEWAYS_MAX)
		return err_set(e, ERR_FORMAT,
			       "\"gateways\" must list 1 to %d URLs of the form ws://HOST:PORT",
			       QUIPU_GATEWAYS_MAX);
	for (i = 0; i < n; i++) {
		struct err cause;

		p->gateways[i] = json_string_value(json_array_get(list, i));
		if (!p->gateways[i])
			return err_set(e, ERR_FORMAT, "\"gateways\" must contain only strings");
		if (gateway_urls_check(&p->gateways[i], 1, &cause))
			return err_set(e, ERR_FORMAT, "\"gateways\" has an %s", cause.msg);
	}
	p->n_gateways = (unsigned)n;
	return 0;
}

/* An empty string or null counts as absent. */
static int parse_string(const struct device_profile *p, const char *field, size_t max,
			const char **out, struct err *e)
{
	const json_t *v = json_object_get(p->json, field);

	if (v && !json_is_null(v) && (!json_is_string(v) || json_string_length(v) > max))
		return err_set(e, ERR_FORMAT, "\"%s\" must be a string of at most %zu bytes", field,
			       max);
	*out = json_string_length(v) ? json_string_value(v) : NULL;
	return 0;
}

int device_profile_parse(struct device_profile *p, const void *text, size_t n, struct err *e)
{
	json_error_t syntax;
	int rv;

	memset(p, 0, sizeof *p);
	p->json = json_loadb(n ? text : "", n, JSON_REJECT_DUPLICATES, &syntax);
	if (!p->json)
		return err_set(e, ERR_FORMAT, "line %d, column %d: %s", syntax.line, syntax.column,
			       syntax.text);
	if (json_integer_value(json_object_get(p->json, "version")) != 1)
		return err_set(e, ERR_VERSION, "\"version\" must be 1, the only supported version");
	rv = parse_string(p, "name", QUIPU_NAME_MAX, &p->name, e);
	if (!rv)
		rv = parse_string(p, "token", DELIVERY_TOKEN_MAX, &p->token, e);
	if (!rv)
		rv = parse_string(p, "ca", PATH_MAX, &p->ca, e);
	return rv ? rv : parse_gateways(p, e);
}

int device_profile_load(struct device_profile *p, const char *directory, struct err *e)
{
	char *path = xasprintf("%s/profile.json", directory);
	struct buf text = BUF_INIT;
	int rv = file_read_all(path, FILE_MAX, &text, e);

	memset(p, 0, sizeof *p);
	if (!rv && (rv = device_profile_parse(p, text.data, text.len, e)) != 0)
		err_wrap(e, "%s", path);
	if (text.data)
		explicit_bzero(text.data, text.len);
	buf_release(&text);
	free(path);
	return rv;
}

void device_profile_release(struct device_profile *p)
{
	json_decref(p->json);
	memset(p, 0, sizeof *p);
}

static int save(const char *directory, const json_t *json, struct err *e)
{
	char *path = xasprintf("%s/profile.json", directory);
	char *text = json_dumps(json, JSON_INDENT(1) | JSON_SORT_KEYS);
	size_t n;
	int rv;

	AN(text);
	n = strlen(text);
	text[n++] = '\n'; /* replaces the terminating NUL */
	rv = file_write_atomic(path, ".new", text, n, 0600, 0, e);
	explicit_bzero(text, n);
	free(text);
	free(path);
	return rv;
}

/* Takes over `changes`, in which null removes a field. It is NULL if json_pack() failed. */
static int update(const char *directory, json_t *changes, bool create, struct err *e)
{
	struct device_profile old;
	json_t *json, *value;
	const char *field;
	int rv;

	if (!changes)
		return err_set(e, ERR_INVALID,
			       "cannot save %s/profile.json: a value is not valid UTF-8",
			       directory);
	rv = device_profile_load(&old, directory, e);
	if (!rv || (rv == ERR_NOT_FOUND && create)) {
		json = rv ? json_pack("{si}", "version", 1) : json_copy(old.json);
		json_object_foreach(changes, field, value) {
			if (json_is_null(value))
				json_object_del(json, field);
			else
				json_object_set(json, field, value);
		}
		rv = json_equal(json, old.json) ? 0 : save(directory, json, e);
		json_decref(json);
	}
	device_profile_release(&old);
	json_decref(changes);
	return rv;
}

int device_profile_set_server(const char *directory, const char *const *gateways,
			      unsigned n_gateways, const char *ca, struct err *e)
{
	json_t *list = n_gateways ? json_array() : NULL;
	json_t *changes = json_pack("{so*}", "gateways", list);
	unsigned i;

	for (i = 0; i < n_gateways; i++)
		json_array_append_new(list, json_string(gateways[i]));
	if (ca && json_object_set_new(changes, "ca", json_string(ca))) {
		json_decref(changes);
		changes = NULL;
	}
	return update(directory, changes, true, e);
}

int device_profile_set_account(const char *directory, const struct quipu_account *account,
			       const char *token, struct err *e)
{
	return update(directory,
		      json_pack("{ss?sosIss?}", "name", account->name, "account",
				json_sprintf("%016" PRIx64, account->id), "device",
				(json_int_t)account->device, "token", token),
		      false, e);
}
