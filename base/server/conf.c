/* Parses, validates and prints the server configuration. The settings are declared in conf.tbl. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/decimal.h"
#include "base/os/addr.h"
#include "base/server/conf.h"

#include <ctype.h>
#include <errno.h>
#include <ini.h>
#include <stdckdint.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

extern char **environ;

#define CONF_FILE_MAX (1u << 20) /* Maximum size of a configuration file, in bytes. */

enum type { T_STR, T_LIST, T_BOOL, T_LEVEL, T_NUMBER, T_SIZE, T_MS, T_SECONDS };
enum rank { RANK_BASIC, RANK_OPTIONAL, RANK_TUNING, RANK_TEST };

struct setting {
	const char *section, *key;
	enum rank rank;
	enum type type;
	const char *def;   /* The default, as text. */
	uint64_t min, max; /* Range of a number, or of the length of a string. */
	size_t offset;	   /* Of the value in struct conf. */
	const char *doc;
};

/* The name of the field in struct conf. */
#define FIELD_STR(key) key
#define FIELD_LIST(key) key
#define FIELD_BOOL(key) key
#define FIELD_LEVEL(key) key
#define FIELD_NUMBER(key) key
#define FIELD_SIZE(key) key
#define FIELD_MS(key) key##_ms
#define FIELD_SECONDS(key) key##_s

static const struct setting settings[] = {
#define SECTION(name, doc)
#define END(name)
#define X(section, key, rank, type, def, min, max, doc)                                  \
	{ #section, #key, RANK_##rank, T_##type,                                         \
	  def,	    min,  max,	       offsetof(struct conf, section.FIELD_##type(key)), \
	  doc },
#include "base/server/conf.tbl"
#undef SECTION
#undef X
#undef END
};

static const struct {
	const char *name, *doc;
} sections[] = {
#define SECTION(name, doc) { #name, doc },
#define END(name)
#define X(section, key, rank, type, def, min, max, doc)
#include "base/server/conf.tbl"
#undef SECTION
#undef X
#undef END
};

#define N_SETTINGS (sizeof settings / sizeof settings[0])
#define N_SECTIONS (sizeof sections / sizeof sections[0])

static const char *const levels[] = { "debug", "info", "warn", "error" };

static const struct unit_name {
	enum type unit;
	const char *name;
	uint64_t factor; /* Multiplier to bytes or milliseconds. */
} unit_names[] = {
	{ T_SIZE, "B", 1 },
	{ T_SIZE, "KiB", 1ull << 10 },
	{ T_SIZE, "MiB", 1ull << 20 },
	{ T_SIZE, "GiB", 1ull << 30 },
	{ T_SIZE, "TiB", 1ull << 40 },
	{ T_MS, "ms", 1 },
	{ T_MS, "s", 1000 },
	{ T_MS, "min", 60 * 1000 },
	{ T_MS, "h", 3600 * 1000 },
	{ T_MS, "d", 86400 * 1000 },
};

#define N_UNITS (sizeof unit_names / sizeof unit_names[0])

/* Returns the description of a section, or NULL if there is no such section. */
static const char *section_doc(const char *name)
{
	for (size_t i = 0; i < N_SECTIONS; i++)
		if (strcmp(sections[i].name, name) == 0)
			return sections[i].doc;
	return NULL;
}

static const struct setting *find_setting(const char *section, const char *key)
{
	size_t i;

	for (i = 0; i < N_SETTINGS; i++)
		if (strcmp(settings[i].section, section) == 0 && strcmp(settings[i].key, key) == 0)
			return &settings[i];
	return NULL;
}

/* ---- Parsing values ---------------------------------------------------------------------- */

static int parse_number(const struct setting *setting, const char *text, uint64_t *out,
			struct err *e)
{
	enum type unit = setting->type == T_SECONDS ? T_MS : setting->type;
	uint64_t v = 0, factor = 1;
	const char *p = text;
	size_t i;

	if (!isdigit((unsigned char)*p))
		return err_set(e, ERR_CONFIG, "\"%s\" is not a number", text);
	for (; isdigit((unsigned char)*p); p++)
		if (ckd_mul(&v, v, 10) || ckd_add(&v, v, *p - '0'))
			return err_set(e, ERR_CONFIG, "%s is too large", text);
	while (*p == ' ')
		p++;
	if (!*p && v && unit == T_MS)
		return err_set(e, ERR_CONFIG, "the duration %s needs a unit: ms, s, min, h or d",
			       text);
	if (*p) {
		for (i = 0; i < N_UNITS; i++)
			if (unit_names[i].unit == unit && strcmp(unit_names[i].name, p) == 0)
				break;
		if (i == N_UNITS)
			return err_set(e, ERR_CONFIG, "invalid unit \"%s\" (expected %s)", p,
				       unit == T_SIZE ? "B, KiB, MiB, GiB, TiB" :
				       unit == T_MS   ? "ms, s, min, h, d" :
							"a plain number");
		factor = unit_names[i].factor;
	}
	if (ckd_mul(&v, v, factor))
		return err_set(e, ERR_CONFIG, "%s is too large", text);
	if (setting->type == T_SECONDS) {
		if (v % 1000)
			return err_set(e, ERR_CONFIG, "%s is not a whole number of seconds", text);
		v /= 1000;
	}
	*out = v;
	return 0;
}

uint64_t conf_duration_ms(const char *text)
{
	uint64_t ms = 0;

	return parse_number(&(struct setting){ .type = T_MS }, text, &ms, NULL) ? 0 : ms;
}

/* Formats `v` using the largest unit that divides it exactly. */
static const char *format_number(const struct setting *setting, uint64_t v, char *out, size_t n)
{
	const struct unit_name *best = NULL;
	size_t i;

	if (setting->type == T_SECONDS)
		v *= 1000;
	for (i = 0; i < N_UNITS; i++) {
		const struct unit_name *u = &unit_names[i];

		if (u->unit == (setting->type == T_SECONDS ? T_MS : setting->type) &&
		    v % u->factor == 0 && v)
			best = u;
	}
	snprintf(out, n, "%llu%s", (unsigned long long)(best ? v / best->factor : v),
		 best ? best->name : "");
	return out;
}

/* Returns true if `value` can be written to an INI file and read back unchanged. Values from
 * the environment and the command line must also pass, so that conf_print() is lossless. */
static bool is_ini_safe(const char *value)
{
	const char *p;

	for (p = value; *p; p++)
		if ((unsigned char)*p < 0x20 || *p == 0x7f ||
		    (*p == ';' && (p == value || strchr(" ,", p[-1]))))
			return false;
	return p == value || (*value != ' ' && p[-1] != ' ');
}

static int set_text(const struct setting *setting, char *field, const char *value, bool append,
		    struct err *e)
{
	size_t used = append ? strlen(field) : 0, n = strlen(value);
	size_t comma = used ? 1 : 0;

	if (!is_ini_safe(value))
		return err_set(e, ERR_CONFIG,
			       "the value must not contain a comment (;), a control "
			       "character, or a leading or trailing space");
	if (used + comma + n > setting->max)
		return err_set(e, ERR_CONFIG, "the value is longer than %llu bytes",
			       (unsigned long long)setting->max);
	if (used + comma + n < setting->min)
		return err_set(e, ERR_CONFIG, "the value must not be empty");
	AN(setting->max < (setting->type == T_LIST ? CONF_LIST_MAX : CONF_STRING_MAX));
	if (comma)
		field[used] = ',';
	memcpy(field + used + comma, value, n + 1);
	return 0;
}

static int set_value(struct conf *c, const struct setting *setting, const char *value, bool append,
		     struct err *e)
{
	char *field = (char *)c + setting->offset, lo[32], hi[32];
	uint64_t v = 0;
	size_t i;
	int rv;

	switch (setting->type) {
	case T_STR:
		return set_text(setting, field, value, false, e);
	case T_LIST:
		return set_text(setting, field, value, append, e);
	case T_NUMBER:
	case T_SIZE:
	case T_MS:
	case T_SECONDS:
		rv = parse_number(setting, value, &v, e);
		if (rv)
			return rv;
		if (v < setting->min || v > setting->max)
			return err_set(e, ERR_CONFIG, "%s is not between %s and %s", value,
				       format_number(setting, setting->min, lo, sizeof lo),
				       format_number(setting, setting->max, hi, sizeof hi));
		memcpy(field, &v, sizeof v);
		return 0;
	case T_BOOL:
		if (!strcmp(value, "yes") || !strcmp(value, "true"))
			*(bool *)field = true;
		else if (!strcmp(value, "no") || !strcmp(value, "false"))
			*(bool *)field = false;
		else
			return err_set(e, ERR_CONFIG, "invalid boolean \"%s\" (expected yes or no)",
				       value);
		return 0;
	case T_LEVEL:
		for (i = 0; i < sizeof levels / sizeof levels[0]; i++)
			if (strcmp(levels[i], value) == 0) {
				enum log_level l = (enum log_level)i;

				memcpy(field, &l, sizeof l);
				return 0;
			}
		return err_set(e, ERR_CONFIG,
			       "invalid log level \"%s\" (expected debug, info, warn or "
			       "error)",
			       value);
	}
	WRONG("unknown setting type");
}

/* Parses the N of a [peers] entry `N = host:port`. Returns 0 if it is not a valid node ID. */
static uint64_t parse_node_id(const char *key)
{
	uint64_t id = 0;

	return *key != '0' && decimal_parse(key, strlen(key), NODE_ID_MAX, &id) ? id : 0;
}

static int set_peer(struct conf *c, uint64_t id, const char *value, struct err *e)
{
	struct addr a;
	unsigned i;
	int rv = addr_parse(&a, value, e);

	if (rv)
		return rv;
	if (a.port == 0 || !is_ini_safe(value))
		return err_set(e, ERR_CONFIG, "a peer address must not contain %s",
			       a.port ? "a comment (;)" : "port 0");
	for (i = 0; i < c->n_peers && c->peer[i].id < id; i++)
		;
	if (i == c->n_peers || c->peer[i].id != id) {
		if (c->n_peers == CONF_PEERS_MAX)
			return err_set(e, ERR_CONFIG, "cannot list more than %d nodes",
				       CONF_PEERS_MAX);
		memmove(&c->peer[i + 1], &c->peer[i], (c->n_peers - i) * sizeof c->peer[0]);
		c->n_peers++;
		c->peer[i].id = id;
	}
	snprintf(c->peer[i].addr, sizeof c->peer[i].addr, "%s", value);
	return 0;
}

static int set_key(struct conf *c, const char *section, const char *key, const char *value,
		   bool append, struct err *e)
{
	const struct setting *setting;
	int rv;

	if (!section_doc(section))
		return err_set(e, ERR_CONFIG, "unknown section [%s]", section);
	setting = find_setting(section, key);
	if (!setting && strcmp(section, "peers") == 0) {
		uint64_t id = parse_node_id(key);

		if (!id)
			return err_set(e, ERR_CONFIG,
				       "unknown key %s.%s (expected a setting or a node ID from "
				       "1 to %d)",
				       section, key, NODE_ID_MAX);
		rv = set_peer(c, id, value, e);
	} else if (!setting) {
		return err_set(e, ERR_CONFIG, "unknown key %s.%s", section, key);
	} else {
		rv = set_value(c, setting, value, append, e);
	}
	return rv ? err_wrap(e, "%s.%s", section, key) : 0;
}

void conf_init(struct conf *c)
{
	struct err e;
	size_t i;

	memset(c, 0, sizeof *c);
	/* Defaults are validated like any other value, so an optional string needs a minimum
	 * length of 0. */
	for (i = 0; i < N_SETTINGS; i++)
		AZ(set_value(c, &settings[i], settings[i].def, false, &e));
}

int conf_set(struct conf *c, const char *name, const char *value, struct err *e)
{
	char section[32];
	const char *dot = strchr(name, '.');
	size_t n = dot ? (size_t)(dot - name) : 0;

	if (!dot || n == 0 || n >= sizeof section)
		return err_set(e, ERR_CONFIG, "\"%s\": expected section.key", name);
	memcpy(section, name, n);
	section[n] = 0;
	return set_key(c, section, dot + 1, value, false, e);
}

/* ---- Reading the INI file ---------------------------------------------------------------- */

/* inih does not pass line numbers to its handler, so read_line() counts them. Parsing stops at
 * the first error. */
struct ini_reader {
	struct conf *c;
	const char *path, *p, *end;
	unsigned line;
	bool seen[N_SETTINGS], seen_peer[NODE_ID_MAX + 1];
	struct err err;
};

static char *read_line(char *str, int num, void *stream)
{
	struct ini_reader *rd = stream;
	const char *nl;
	size_t n;

	if (rd->p == rd->end || rd->err.code)
		return NULL;
	nl = memchr(rd->p, '\n', (size_t)(rd->end - rd->p));
	n = (size_t)((nl ? nl + 1 : rd->end) - rd->p);
	rd->line++;
	/* The same limit applies to a final line that has no newline. */
	if (n - (nl != NULL) > (size_t)num - 2) {
		err_set(&rd->err, ERR_CONFIG,
			"%s:%u: the line is longer than "
			"%d bytes",
			rd->path, rd->line, num - 2);
		return NULL;
	}
	if (memchr(rd->p, 0, n)) {
		err_set(&rd->err, ERR_CONFIG, "%s:%u: the line contains a NUL byte", rd->path,
			rd->line);
		return NULL;
	}
	memcpy(str, rd->p, n);
	str[n] = 0;
	rd->p += n;
	return str;
}

static int on_key(void *user, const char *section, const char *key, const char *value)
{
	struct ini_reader *rd = user;
	const struct setting *setting = find_setting(section, key);
	uint64_t id = !setting && !strcmp(section, "peers") ? parse_node_id(key) : 0;
	bool *seen = setting ? &rd->seen[setting - settings] : id ? &rd->seen_peer[id] : NULL;
	bool repeated = (setting || id) && *seen;

	if (rd->err.code)
		return 0;
	if (!*section)
		err_set(&rd->err, ERR_CONFIG, "key \"%s\" appears before the first [section]", key);
	else if (repeated && (!setting || setting->type != T_LIST))
		err_set(&rd->err, ERR_CONFIG, "%s.%s is set more than once", section, key);
	else
		set_key(rd->c, section, key, value, repeated, &rd->err);
	if (rd->err.code) {
		err_wrap(&rd->err, "%s:%u", rd->path, rd->line);
		return 0;
	}
	if (seen)
		*seen = true;
	return 1;
}

int conf_parse(struct conf *c, const char *text, size_t len, const char *path, struct err *e)
{
	struct ini_reader rd = { .c = c, .path = path, .p = text, .end = text + len };
	int line = ini_parse_stream(read_line, &rd, on_key, &rd);

	if (rd.err.code) {
		if (e)
			*e = rd.err;
		return rd.err.code;
	}
	if (line)
		return err_set(e, ERR_CONFIG,
			       "%s:%d: syntax error: expected [section] or key = value", path,
			       line);
	return 0;
}

static int load_file(struct conf *c, const char *path, struct err *e)
{
	FILE *f = fopen(path, "r");
	char *text;
	size_t n;
	int rv;

	if (!f)
		return err_errno(e, errno, "cannot open %s", path);
	text = xmalloc(CONF_FILE_MAX + 1);
	n = fread(text, 1, CONF_FILE_MAX + 1, f);
	if (ferror(f))
		rv = err_errno(e, errno, "cannot read %s", path);
	else if (n > CONF_FILE_MAX)
		rv = err_set(e, ERR_CONFIG, "%s is larger than %u bytes", path, CONF_FILE_MAX);
	else
		rv = conf_parse(c, text, n, path, e);
	free(text);
	fclose(f);
	return rv;
}

/* ---- Reading the environment ------------------------------------------------------------- */

/* Kubernetes describes each Service to every pod in its namespace. For one named quipu-gateway, it
 * sets QUIPU_GATEWAY_SERVICE_HOST, _SERVICE_PORT, _SERVICE_PORT_NAME, _PORT=tcp://ADDRESS and
 * _PORT_8080_TCP with several suffixes. `eq` points to the "=" in `variable`. */
static bool is_service_link(const char *variable, const char *eq)
{
	const char *p;

	for (p = variable; p < eq; p++)
		if (!strncmp(p, "_SERVICE_HOST=", 14) || !strncmp(p, "_SERVICE_PORT", 13) ||
		    (!strncmp(p, "_PORT=", 6) && strstr(eq, "://")) ||
		    (!strncmp(p, "_PORT_", 6) && isdigit((unsigned char)p[6])))
			return true;
	return false;
}

/* A value that was copied from a file often ends with a newline. Templates produce an empty value
 * for a parameter that was not given, so such a variable counts as unset. */
static int set_from_variable(struct conf *c, const char *section, const char *key,
			     const char *value, struct err *e)
{
	char *text = xstrdup(value);
	size_t n = strlen(text);
	int rv;

	while (n && (text[n - 1] == '\n' || text[n - 1] == '\r'))
		text[--n] = 0;
	rv = n ? set_key(c, section, key, text, false, e) : 0;
	free(text);
	return rv;
}

/* Applies variables named QUIPU_SECTION_KEY. Variables that do not name a section, such as
 * QUIPU_TOKEN, belong to other programs and are ignored. */
static int load_env(struct conf *c, struct err *e)
{
	char **v;
	size_t i, k;

	for (v = environ; v && *v; v++) {
		const char *name = *v, *rest, *eq = strchr(name, '=');
		char var[64], key[32] = "";
		int rv;

		if (strncmp(name, "QUIPU_", 6) != 0 || !eq || is_service_link(name, eq))
			continue;
		rest = name + 6;
		for (i = 0; i < N_SECTIONS; i++) {
			k = strlen(sections[i].name);
			if (strncasecmp(rest, sections[i].name, k) == 0 && rest[k] == '_')
				break;
		}
		if (i == N_SECTIONS)
			continue;
		rest += k + 1;
		if ((size_t)(eq - name) >= sizeof var || (size_t)(eq - rest) >= sizeof key)
			return err_set(e, ERR_CONFIG,
				       "environment variable "
				       "%.60s...: unknown key",
				       name);
		memcpy(var, name, (size_t)(eq - name));
		var[eq - name] = 0;
		for (k = 0; rest + k < eq; k++)
			key[k] = (char)tolower((unsigned char)rest[k]);
		rv = set_from_variable(c, sections[i].name, key, eq + 1, e);
		if (rv)
			return err_wrap(e, "environment variable %s", var);
	}
	return 0;
}

int conf_load(struct conf *c, const char *path, struct err *e)
{
	int rv;

	conf_init(c);
	rv = path ? load_file(c, path, e) : 0;
	return rv ? rv : load_env(c, e);
}

/* ---- Printing ---------------------------------------------------------------------------- */

static const char *format_value(const struct conf *c, const struct setting *setting, char *out,
				size_t n)
{
	const char *field = (const char *)c + setting->offset;
	enum log_level level;
	uint64_t v;

	switch (setting->type) {
	case T_STR:
	case T_LIST:
		return field;
	case T_NUMBER:
	case T_SIZE:
	case T_MS:
	case T_SECONDS:
		memcpy(&v, field, sizeof v);
		return format_number(setting, v, out, n);
	case T_BOOL:
		return *(const bool *)field ? "yes" : "no";
	case T_LEVEL:
		memcpy(&level, field, sizeof level);
		return levels[level];
	}
	WRONG("unknown setting type");
}

/* Requires that the default of a TEST setting is spelled as format_value() spells it. */
static bool is_hidden(const struct setting *setting, const char *value)
{
	return setting->rank == RANK_TEST && strcmp(value, setting->def) == 0;
}

void conf_for_each(const struct conf *c, void (*visit)(void *arg, const struct conf_value *value),
		   void *arg)
{
	for (const struct setting *s = settings; s < settings + N_SETTINGS; s++) {
		const void *field = (const char *)c + s->offset;
		char num[32];
		struct conf_value value = {
			.section = s->section,
			.key = s->key,
			.text = format_value(c, s, num, sizeof num),
			.number = s->type == T_NUMBER || s->type == T_SIZE ? field : NULL,
			.flag = s->type == T_BOOL ? field : NULL,
		};

		if (!is_hidden(s, value.text))
			visit(arg, &value);
	}
}

/* Omits the spaces around "=" on a long line, so that it still fits the parser's INI_MAX_LINE. */
static void print_setting(const char *key, const char *value, int len, FILE *f)
{
	bool omit_spaces = strlen(key) + (size_t)len > 150;

	fprintf(f, "%s%s%.*s\n", key, omit_spaces ? "=" : " = ", len, value);
}

/* Prints one line per list element. */
static void print_list(const char *key, const char *list, FILE *f)
{
	const char *end;
	bool empty = true;
	size_t len;

	for (; *list; list = *end ? end + 1 : end) {
		list += strspn(list, " ");
		for (len = strcspn(list, ","), end = list + len; len && list[len - 1] == ' ';)
			len--;
		if (len)
			print_setting(key, list, (int)len, f);
		empty = empty && !len;
	}
	if (empty)
		print_setting(key, "", 0, f);
}

void conf_print(const struct conf *c, FILE *f)
{
	const char *value;
	char num[32];
	size_t s, i;

	for (s = 0; s < N_SECTIONS; s++) {
		fprintf(f, "%s[%s]\n", s ? "\n" : "", sections[s].name);
		for (i = 0; i < N_SETTINGS; i++) {
			if (strcmp(settings[i].section, sections[s].name))
				continue;
			value = format_value(c, &settings[i], num, sizeof num);
			if (is_hidden(&settings[i], value))
				continue;
			if (settings[i].type == T_LIST)
				print_list(settings[i].key, value, f);
			else
				print_setting(settings[i].key, value, (int)strlen(value), f);
		}
		if (!strcmp(sections[s].name, "peers"))
			for (i = 0; i < c->n_peers; i++)
				fprintf(f, "%llu=%s\n", (unsigned long long)c->peer[i].id,
					c->peer[i].addr);
	}
}

/* ---- Documentation -------------------------------------------------------------------------- */

void conf_help(FILE *f, bool all)
{
	const char *section = "";

	for (const struct setting *s = settings; s < settings + N_SETTINGS; s++) {
		if (s->rank > (all ? RANK_TUNING : RANK_BASIC))
			continue;
		if (strcmp(s->section, section) != 0)
			fprintf(f, "%s[%s] %s\n", *section ? "\n" : "", s->section,
				section_doc(s->section));
		section = s->section;
		fprintf(f, "  %-16s %s%s%s%s\n", s->key, s->doc, *s->def ? " (" : "", s->def,
			*s->def ? ")" : "");
	}
}

static void document_rank(FILE *f, enum rank rank)
{
	static const char *const types[] = {
		[T_STR] = "text",    [T_LIST] = "list",	       [T_BOOL] = "yes or no",
		[T_LEVEL] = "level", [T_NUMBER] = "number",    [T_SIZE] = "size",
		[T_MS] = "duration", [T_SECONDS] = "duration",
	};
	const char *section = "";
	char lo[32], hi[32];

	for (const struct setting *s = settings; s < settings + N_SETTINGS; s++) {
		if (s->rank != rank)
			continue;
		if (strcmp(s->section, section) != 0)
			fprintf(f,
				"\n### [%s]\n\n%s.\n\n"
				"| key | type | default | range | description |\n"
				"|---|---|---|---|---|\n",
				s->section, section_doc(s->section));
		section = s->section;
		if (s == find_setting("peers", "seeds"))
			fprintf(f,
				"| 1 .. %d | host:port | | up to %d entries | Address of "
				"the node with this ID |\n",
				NODE_ID_MAX, CONF_PEERS_MAX);
		fprintf(f, "| %s | %s | %s | ", s->key, types[s->type], s->def);
		if (s->type == T_STR || s->type == T_LIST)
			fprintf(f, "up to %llu bytes", (unsigned long long)s->max);
		else if (s->type != T_BOOL && s->type != T_LEVEL)
			fprintf(f, "%s to %s", format_number(s, s->min, lo, sizeof lo),
				format_number(s, s->max, hi, sizeof hi));
		fprintf(f, " | %s |\n", s->doc);
	}
}

void conf_doc(FILE *f)
{
	fprintf(f, "# Configuration reference\n\n"
		   "Generated from base/server/conf.tbl by `make docs`; do not edit.\n\n"
		   "quipud reads its settings from an INI file (`quipud --config FILE`), the "
		   "environment\n"
		   "(`QUIPU_SECTION_KEY`) and the command line (`--set section.key=value`). "
		   "Later sources override\n"
		   "earlier ones. An unknown section or key is an error.\n\n"
		   "Sizes accept the units B, KiB, MiB, GiB and TiB, and default to bytes. "
		   "A duration other than 0\n"
		   "needs a unit: ms, s, min, h or d.\n\n"
		   "## Basic settings\n\n"
		   "A first deployment needs only these. The other parts of this page cover\n"
		   "[optional features and limits](#optional-features-and-limits) and "
		   "[tuning](#tuning).\n");
	document_rank(f, RANK_BASIC);
	fputs("\n## Optional features and limits\n\n"
	      "Read a section when you need the feature or the policy that it names.\n",
	      f);
	document_rank(f, RANK_OPTIONAL);
	fputs("\n## Tuning\n\n"
	      "Keep these defaults unless a measurement or a runbook gives you a reason.\n",
	      f);
	document_rank(f, RANK_TUNING);
}
