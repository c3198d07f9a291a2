/* Loads, validates and saves a client's profile.json, and looks up its contacts. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "client/engine/upgrade.h"
#include "tools/lib/profile.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FILE_MAX (1u << 20)

bool account_parse(const char *s, uint64_t *id)
{
	unsigned i;

	*id = 0;
	for (i = 0; i < 16; i++) {
		char ch = s[i];
		unsigned v = ch >= '0' && ch <= '9' ? (unsigned)(ch - '0') :
			     ch >= 'a' && ch <= 'f' ? (unsigned)(ch - 'a') + 10 :
						      16;

		if (v == 16)
			return false;
		*id = *id << 4 | v;
	}
	return s[16] == 0 && *id != 0;
}

bool user_name_valid(const char *s)
{
	size_t i, n = strlen(s);
	uint64_t id;

	if (n == 0 || n >= PROFILE_NAME_MAX || s[0] == '.' || s[0] == '-' || account_parse(s, &id))
		return false;
	for (i = 0; i < n; i++) {
		unsigned char c = (unsigned char)s[i];

		if (!((c >= '0' && c <= '9') || ((c | 32) >= 'a' && (c | 32) <= 'z') || c == '-' ||
		      c == '_' || c == '.' || c >= 0x80))
			return false;
	}
	return true;
}

/* ---- Validation and loading -------------------------------------------------------------- */

static int invalid_field(const struct profile *p, const char *field, const char *reason,
			 struct err *e)
{
	return err_set(e, ERR_FORMAT, "%s: \"%s\" %s", p->path, field, reason);
}

static int parse_gateways(struct profile *p, struct err *e)
{
	const json_t *list = json_object_get(p->json, "gateways");
	size_t i, n = json_array_size(list);

	if (!json_is_array(list) || n < 1 || n > PROFILE_GATEWAYS_MAX)
		return invalid_field(p, "gateways",
				     "must list 1 to 8 URLs of the form ws://HOST:PORT", e);
	for (i = 0; i < n; i++) {
		const char *s = json_string_value(json_array_get(list, i));
		struct gateway_url u;
		struct err reason;

		if (!s)
			return invalid_field(p, "gateways", "must contain only strings", e);
		if (gateway_url_parse(&u, s, &reason))
			return invalid_field(p, "gateways", reason.msg, e);
		p->gateways[i] = s;
	}
	p->n_gateways = (unsigned)n;
	return 0;
}

static int validate_contacts(struct profile *p, struct err *e)
{
	json_t *o = json_object_get(p->json, "contacts"), *v;
	const char *name;
	uint64_t id;

	if (!o) {
		json_object_set_new(p->json, "contacts", json_object());
		return 0;
	}
	if (!json_is_object(o))
		return invalid_field(p, "contacts", "must be an object", e);
	json_object_foreach(o, name, v)
		if (!user_name_valid(name) || !json_string_value(v) ||
		    !account_parse(json_string_value(v), &id))
			return invalid_field(p, "contacts",
					     "must map valid names to account IDs of 16 hex digits",
					     e);
	return 0;
}

int profile_from_json(struct profile *p, const char *home, json_t *json, struct err *e)
{
	const json_t *v;
	const char *s;
	int rv = 0;

	memset(p, 0, sizeof *p);
	p->home = xstrdup(home);
	p->path = xasprintf("%s/profile.json", home);
	p->json = json;
	v = json_object_get(json, "version");
	if (!json_is_integer(v) || json_integer_value(v) != 1)
		rv = invalid_field(p, "version", "must be 1, the only supported version", e);
	p->name = json_string_value(json_object_get(json, "name"));
	if (!rv && (!p->name || !user_name_valid(p->name)))
		rv = invalid_field(p, "name",
				   "must consist of letters, digits, dashes, underscores and dots",
				   e);
	s = json_string_value(json_object_get(json, "account"));
	if (!rv && (!s || !account_parse(s, &p->account)))
		rv = invalid_field(p, "account", "must be 16 hex digits", e);
	v = json_object_get(json, "device");
	if (!rv && (!json_is_integer(v) || json_integer_value(v) < 1 ||
		    json_integer_value(v) > UINT32_MAX))
		rv = invalid_field(p, "device", "must be a positive 32-bit number", e);
	p->device = (uint32_t)json_integer_value(v);
	p->token = json_string_value(json_object_get(json, "token"));
	if (!rv && (!p->token || strlen(p->token) > 2048))
		rv = invalid_field(p, "token", "must be a string of at most 2048 bytes", e);
	s = json_string_value(json_object_get(json, "ca"));
	if (s)
		p->ca = *s == '/' ? xstrdup(s) : xasprintf("%s/%s", home, s);
	if (!rv)
		rv = parse_gateways(p, e);
	if (!rv)
		rv = validate_contacts(p, e);
	if (rv)
		profile_release(p);
	return rv;
}

int profile_load(struct profile *p, const char *home, struct err *e)
{
	char *path = xasprintf("%s/profile.json", home);
	json_error_t je;
	struct stat st;
	json_t *json;
	FILE *f = fopen(path, "re");
	int rv = 0;

	memset(p, 0, sizeof *p);
	if (!f || fstat(fileno(f), &st))
		rv = errno == ENOENT ?
			     err_set(e, ERR_NOT_FOUND,
				     "no profile at %s: create one with `quipu register` or "
				     "`quipuctl invite`, or import one with `quipu login`",
				     path) :
			     err_errno(e, errno, "cannot read profile %s", path);
	else if (!S_ISREG(st.st_mode) || st.st_size > FILE_MAX)
		rv = err_set(e, ERR_FORMAT,
			     "cannot read profile %s: expected a regular file of at most 1 MiB",
			     path);
	if (!rv) {
		json = json_loadf(f, JSON_REJECT_DUPLICATES, &je);
		if (json)
			rv = profile_from_json(p, home, json, e);
		else
			rv = err_set(e, ERR_FORMAT, "%s:%d:%d: %s", path, je.line, je.column,
				     je.text);
	}
	if (f)
		fclose(f);
	free(path);
	return rv;
}

/* ---- Saving ------------------------------------------------------------------------------ */

int profile_make_home(const char *home, struct err *e)
{
	char *path = xstrdup(home), *p = path;
	int rv = 0;

	while (!rv && *p) {
		p += strspn(p, "/");
		p += strcspn(p, "/");
		{
			char saved = *p;

			*p = 0;
			if (*path && mkdir(path, 0700) && errno != EEXIST)
				rv = err_errno(e, errno, "cannot create directory %s", path);
			*p = saved;
		}
	}
	free(path);
	return rv;
}

int profile_save(struct profile *p, struct err *e)
{
	char *text;
	int rv = profile_make_home(p->home, e);
	size_t n;

	if (rv)
		return rv;
	text = json_dumps(p->json, JSON_INDENT(1) | JSON_SORT_KEYS);
	if (!text)
		return err_set(e, ERR_FORMAT, "cannot save %s: a value is not valid UTF-8",
			       p->path);
	n = strlen(text);
	text[n++] = '\n'; /* replaces the terminating NUL */
	rv = file_write_atomic(p->path, ".new", text, n, 0600, FILE_NO_DIR_SYNC, e);
	free(text);
	return rv;
}

void profile_reload_contacts(struct profile *p)
{
	static const char *const field[] = { "contacts", "blocked" };
	struct profile on_disk;
	json_t *v;
	size_t i;

	if (profile_load(&on_disk, p->home, NULL))
		return; /* keep the lists that are in memory */
	for (i = 0; i < sizeof field / sizeof field[0]; i++)
		if ((v = json_object_get(on_disk.json, field[i])))
			json_object_set(p->json, field[i], v);
	profile_release(&on_disk);
}

void profile_release(struct profile *p)
{
	json_decref(p->json);
	free(p->home);
	free(p->path);
	free(p->ca);
	memset(p, 0, sizeof *p);
}

/* ---- Contacts ---------------------------------------------------------------------------- */

int profile_resolve_contact(const struct profile *p, const char *name, uint64_t *account,
			    struct err *e)
{
	const char *s =
		json_string_value(json_object_get(json_object_get(p->json, "contacts"), name));

	if (account_parse(s ? s : name, account))
		return 0;
	return err_set(e, ERR_NOT_FOUND,
		       "%s has no contact named \"%s\": add it with `quipu --home %s "
		       "contacts add %s ACCOUNT`, or use the 16-digit account ID",
		       p->name, name, p->home, name);
}

static const char *contact_name(const struct profile *p, const char *id)
{
	json_t *v, *o = json_object_get(p->json, "contacts");
	const char *name;

	json_object_foreach(o, name, v)
		if (strcmp(json_string_value(v), id) == 0)
			return name;
	return NULL;
}

bool profile_has_contact(const struct profile *p, uint64_t account)
{
	char id[17];

	snprintf(id, sizeof id, "%016" PRIx64, account);
	return contact_name(p, id);
}

const char *profile_display_name(const struct profile *p, uint64_t account)
{
	static char ring[4][17];
	static unsigned next;
	char *id = ring[next++ & 3];
	const char *name;

	if (account == p->account)
		return "me";
	snprintf(id, sizeof ring[0], "%016" PRIx64, account);
	name = contact_name(p, id);
	return name ? name : id;
}

int profile_add_contact(struct profile *p, const char *name, uint64_t account, struct err *e)
{
	char id[17];

	if (!user_name_valid(name))
		return err_set(e, ERR_INVALID,
			       "invalid contact name \"%s\": use letters, digits, dashes, "
			       "underscores and dots, and not an account ID",
			       name);
	snprintf(id, sizeof id, "%016" PRIx64, account);
	json_object_set_new(json_object_get(p->json, "contacts"), name, json_string(id));
	return 0;
}
