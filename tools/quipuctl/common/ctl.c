/* Helpers that quipuctl commands share: admin requests, error reporting and argument parsing. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/proto/phone_number.h"
#include "tools/quipuctl/common/ctl.h"

#include <inttypes.h>
#include <ftw.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define POLL_MS 500
#define SILENT_RETRY_MS 5000 /* an election is not worth a warning */

json_t *ctl_request(const char *command)
{
	return json_pack("{s:s}", "command", command);
}

json_t *ctl_add_claims(const struct ctl *c, json_t *request)
{
	json_object_set_new(request, "claimed",
			    json_pack("{s:s*,s:o*,s:s*}", "command", c->command, "sudo_user",
				      json_string(getenv("SUDO_USER")), "reason", c->reason));
	return request;
}

static void print_json_error(const struct ctl *c, const char *name, const struct err *e)
{
	if (c->json)
		ctl_print_json(
			json_pack("{s:b,s:s,s:s}", "ok", 0, "error", name, "detail", e->msg));
}

int ctl_fail_locally(const struct ctl *c, const char *name, const struct err *e)
{
	print_json_error(c, name, e);
	fprintf(stderr, "quipuctl: %s\n", e->msg);
	return CTL_FAILED;
}

int ctl_fail(const struct ctl *c, int rv, const char *name, const struct err *e)
{
	print_json_error(c, *name ? name : err_name(rv), e);
	fprintf(stderr, "quipuctl: %s%s%s\n", name, *name ? ": " : "", e->msg);
	if (*name || rv == ERR_CONFIG || rv == ERR_FORMAT || rv == ERR_INVALID)
		return CTL_FAILED;
	if (c->default_socket)
		fputs("quipuctl: no cluster is selected: give a node's data directory with --data, "
		      "or see \"quipuctl context --help\"\n",
		      stderr);
	return CTL_UNREACHABLE;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
	(void)st;
	(void)type;
	(void)walk;
	return remove(path);
}

void ctl_remove_tree(const char *path)
{
	nftw(path, remove_entry, 1, FTW_DEPTH | FTW_PHYS);
}

int ctl_check_data_owner(const char *path, struct err *e)
{
	const struct passwd *owner;
	char uid[16];
	struct stat st;

	if (geteuid() || stat(path, &st) || !st.st_uid)
		return 0;
	owner = getpwuid(st.st_uid);
	snprintf(uid, sizeof uid, "'#%u'", (unsigned)st.st_uid);
	return err_set(
		e, ERR_INVALID,
		"cannot write to %s as root, because its owner could not open the new files; "
		"run this command with sudo -u %s",
		path, owner ? owner->pw_name : uid);
}

int ctl_call(struct ctl *c, json_t *request, json_t **response)
{
	char name[ADMIN_NAME_MAX];
	struct err e;
	int rv = ctl_try_call(c, request, response, name, &e);

	return rv ? ctl_fail(c, rv, name, &e) : CTL_OK;
}

bool ctl_is_transient(const char *name)
{
	return !strcmp(name, "unavailable") || !strcmp(name, "no-leader") || !strcmp(name, "busy");
}

void ctl_poll_delay(void)
{
	usleep(POLL_MS * 1000);
}

static bool is_connection_failure(int rv)
{
	return rv != ERR_TOO_LARGE && rv != ERR_PROTOCOL && rv != ERR_CONFIG && rv != ERR_INVALID;
}

int ctl_try_call_retrying(struct ctl *c, uint64_t retry_ms, json_t *request, json_t **response,
			  char name[ADMIN_NAME_MAX], struct err *e)
{
	uint64_t started_ms = clock_ms(&clock_real);
	bool warned = false;
	json_t *o;
	int rv;

	while ((rv = ctl_try_call(c, json_copy(request), &o, name, e))) {
		uint64_t elapsed_ms = clock_ms(&clock_real) - started_ms;
		bool transient = name[0] ? ctl_is_transient(name) :
					   c->reached && is_connection_failure(rv);

		if (!transient || elapsed_ms >= retry_ms)
			break;
		if (!warned && !c->json && (!name[0] || elapsed_ms >= SILENT_RETRY_MS)) {
			fprintf(stderr, "quipuctl: %s; retrying\n", e->msg);
			warned = true;
		}
		ctl_poll_delay();
	}
	json_decref(request);
	if (!rv && response)
		*response = o;
	else if (!rv)
		json_decref(o);
	return rv;
}

int ctl_call_retrying(struct ctl *c, uint64_t retry_ms, json_t *request, json_t **response)
{
	char name[ADMIN_NAME_MAX];
	struct err e;
	int rv = ctl_try_call_retrying(c, retry_ms, request, response, name, &e);

	return rv ? ctl_fail(c, rv, name, &e) : CTL_OK;
}

static uint64_t json_label;

void ctl_label_json(uint64_t node_id)
{
	json_label = node_id;
}

int ctl_print_json(json_t *o)
{
	if (json_label)
		json_object_set_new(o, "node_id", json_integer((json_int_t)json_label));
	json_dumpf(o, stdout, JSON_COMPACT);
	putchar('\n');
	json_decref(o);
	return CTL_OK;
}

int ctl_show(struct ctl *c, json_t *request, void (*show)(const json_t *o))
{
	json_t *o;
	int rv = ctl_call(c, request, &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	show(o);
	json_decref(o);
	return CTL_OK;
}

int ctl_execute(struct ctl *c, json_t *request, const char *text)
{
	json_t *o;
	int rv = ctl_call(c, request, &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	puts(text);
	json_decref(o);
	return CTL_OK;
}

bool ctl_parse_nodes(const char *name, const char *s, struct node_set *set)
{
	char *copy = xstrdup(s), *rest = copy;
	bool valid = true;
	uint64_t id;

	*set = (struct node_set){ 0 };
	while (rest && (valid = ctl_parse_number(name, strsep(&rest, ","), 1, NODE_ID_MAX, &id)))
		node_set_add(set, id);
	free(copy);
	return valid;
}

json_t *ctl_account_json(uint64_t account)
{
	char text[17];

	snprintf(text, sizeof text, "%016" PRIx64, account);
	return json_string(text);
}

json_t *ctl_string_array(const char *const *strings, unsigned n)
{
	json_t *array = json_array();

	for (unsigned i = 0; i < n; i++) {
		if (json_array_append_new(array, json_string(strings[i]))) {
			json_decref(array);
			return NULL;
		}
	}
	return array;
}

uint64_t ctl_uint(const json_t *o, const char *name)
{
	return (uint64_t)json_integer_value(json_object_get(o, name));
}

const char *ctl_string(const json_t *o, const char *name)
{
	const char *s = json_string_value(json_object_get(o, name));

	return s ? s : "";
}

bool ctl_parse_number(const char *name, const char *s, uint64_t min, uint64_t max, uint64_t *v)
{
	struct err e;

	if (!cli_parse_number(s, min, max, v, &e))
		return true;
	cli_usage_error("invalid value \"%s\" for %s: %s", s, name, e.msg);
	return false;
}

bool ctl_parse_account(const char *s, uint64_t *id)
{
	*id = strtoull(s, NULL, 16);
	if (*id && strlen(s) == 16 && strspn(s, "0123456789abcdef") == 16)
		return true;
	cli_usage_error("invalid account ID \"%s\": expected 16 hexadecimal digits", s);
	return false;
}

int ctl_find_account(struct ctl *c, const char *s, uint64_t *id)
{
	struct phone_number number;
	const char *cause;
	json_t *o;
	int rv;

	if (*s != '+')
		return ctl_parse_account(s, id) ? CTL_OK : CTL_USAGE;
	if ((cause = phone_number_parse(&number, s)))
		return cli_usage_error("invalid phone number \"%s\": %s", s, cause);
	rv = ctl_call(c, json_pack("{s:s,s:s}", "command", "account", "number", number.e164), &o);
	if (rv)
		return rv;
	*id = strtoull(ctl_string(o, "account"), NULL, 16);
	json_decref(o);
	fprintf(stderr, "quipuctl: %s belongs to account %016" PRIx64 "\n", number.e164, *id);
	return CTL_OK;
}

json_t *ctl_token_request(uint64_t account, uint64_t device, uint64_t ttl_s)
{
	json_t *request = json_pack("{s:s,s:o,s:I}", "command", "token", "account",
				    ctl_account_json(account), "device", (json_int_t)device);

	if (ttl_s)
		json_object_set_new(request, "ttl", json_integer((json_int_t)ttl_s));
	return request;
}
