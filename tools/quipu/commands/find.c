/* `quipu find`: private contact discovery. The server evaluates an oblivious pseudorandom
 * function (OPRF) on blinded phone numbers, from which the client derives a lookup tag for each.
 * The client then downloads the directory bucket for each number and searches it locally. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/list.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/find.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static int send_request(struct app *a, const char *method, const char *path, const char *body,
			json_t **o, struct err *e)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	const struct client_request r = { .method = method,
					  .path = path,
					  .token = a->profile.token,
					  .body = body,
					  .body_len = body ? strlen(body) : 0 };
	unsigned status;

	if (rest_sync_call(&server, &r, &status, o, e))
		return err_wrap(e, "cannot look up phone numbers");
	return 0;
}

static int malformed_response(struct err *e)
{
	return err_set(e, ERR_FORMAT, "cannot look up phone numbers: malformed server response");
}

/* Has the server evaluate the OPRF for all numbers, and derives their lookup tags. */
static int compute_tags(struct app *a, struct number_lookup *lookup, unsigned n, struct err *e)
{
	json_t *list = json_array(), *body = json_pack("{s:o}", "elements", list), *o = NULL;
	struct buf b = BUF_INIT;
	char *text;
	unsigned i;
	int rv;

	for (i = 0; i < n; i++) {
		buf_clear(&b);
		base64url_put(&b, lookup[i].d.element, OPRF_ELEMENT);
		json_array_append_new(list, json_stringn((const char *)b.data, b.len));
	}
	text = json_dumps(body, JSON_COMPACT);
	rv = send_request(a, "POST", "/v1/discovery/evaluate", text, &o, e);
	list = json_object_get(o, "elements");
	for (i = 0; i < n && !rv; i++) {
		const json_t *v = json_array_get(list, i);

		buf_clear(&b);
		if (!json_is_string(v) ||
		    !base64url_get(&b, json_string_value(v), json_string_length(v)) ||
		    b.len != OPRF_ELEMENT)
			rv = malformed_response(e);
		else
			rv = discovery_finalize(&lookup[i].d, b.data, e);
	}
	json_decref(o);
	json_decref(body);
	free(text);
	buf_release(&b);
	return rv;
}

/* A fetched directory bucket. It is cached because other numbers may share it. */
struct bucket {
	struct list link;
	char prefix[DISCOVERY_BITS_MAX + 1];
	struct buf entries;
};

/* Fetches the bucket of a number. *bits is the current estimate of the bucket prefix length,
 * which the server's response corrects. */
static int fetch_bucket(struct app *a, const struct discovery *d, unsigned *bits,
			struct bucket *out, struct err *e)
{
	char path[64];
	json_t *o;
	int rv;

	for (;;) {
		json_int_t n;
		const json_t *v;

		discovery_prefix(d, *bits, out->prefix);
		snprintf(path, sizeof path, "/v1/discovery/%s", out->prefix);
		rv = send_request(a, "GET", path, NULL, &o, e);
		if (rv)
			return rv;
		n = json_integer_value(json_object_get(o, "bits"));
		v = json_object_get(o, "entries");
		if (v &&
		    (n < DISCOVERY_BITS_MIN || n > *bits || !json_is_string(v) ||
		     !base64url_get(&out->entries, json_string_value(v), json_string_length(v))))
			rv = malformed_response(e);
		else if (!v && (n <= *bits || n > DISCOVERY_BITS_MAX))
			rv = malformed_response(e);
		json_decref(o);
		if (rv)
			return rv;
		*bits = (unsigned)n;
		if (v) {
			out->prefix[n] = 0;
			return 0;
		}
	}
}

static struct bucket *find_cached_bucket(struct list *buckets, const struct discovery *d)
{
	char prefix[DISCOVERY_BITS_MAX + 1];

	discovery_prefix(d, DISCOVERY_BITS_MAX, prefix);
	LIST_FOREACH(it, buckets) {
		struct bucket *b = container_of(it, struct bucket, link);

		if (strncmp(prefix, b->prefix, strlen(b->prefix)) == 0)
			return b;
	}
	return NULL;
}

int find_numbers(struct app *a, struct number_lookup *lookup, unsigned n, struct err *e)
{
	unsigned i, bits = DISCOVERY_BITS_MIN;
	struct list buckets, *l;
	int rv = compute_tags(a, lookup, n, e);

	list_init(&buckets);
	for (i = 0; i < n && !rv; i++) {
		struct bucket *b = find_cached_bucket(&buckets, &lookup[i].d);

		if (!b) {
			b = xcalloc(1, sizeof *b);
			list_append(&buckets, &b->link);
			rv = fetch_bucket(a, &lookup[i].d, &bits, b, e);
		}
		lookup[i].account = 0;
		if (!rv && discovery_lookup(&lookup[i].d, b->entries.data, b->entries.len,
					    &lookup[i].account) == ERR_FORMAT)
			rv = malformed_response(e);
	}
	while ((l = list_pop(&buckets))) {
		struct bucket *b = container_of(l, struct bucket, link);

		buf_release(&b->entries);
		free(b);
	}
	return rv;
}

/* ---- Command ----------------------------------------------------------------------------- */

static int begin_lookup(struct number_lookup *lookup, const char *number)
{
	struct err e;

	return discovery_begin(&lookup->d, number, &rand_real, &e) ?
		       cli_usage_error("cannot look up \"%s\": %s", number, e.msg) :
		       APP_OK;
}

static const char *contact_name(const struct app *a, uint64_t account)
{
	return account && (profile_has_contact(&a->profile, account) ||
			   account == a->profile.account) ?
		       profile_display_name(&a->profile, account) :
		       "";
}

static void show_results(const struct app *a, const struct number_lookup *lookup, unsigned n)
{
	struct table t;
	unsigned i;

	for (i = 0; i < n && a->opt->json; i++)
		view_print_json(stdout, json_pack("{s:s,s:s,s:o,s:s}", "event", "number", "number",
						  lookup[i].d.number, "account",
						  lookup[i].account ? view_id(lookup[i].account) :
								      json_null(),
						  "name", contact_name(a, lookup[i].account)));
	if (a->opt->json)
		return;
	table_init(&t, "number account name");
	for (i = 0; i < n; i++) {
		if (!lookup[i].account)
			continue;
		table_cell(&t, "%s", lookup[i].d.number);
		table_cell(&t, "%016" PRIx64, lookup[i].account);
		table_cell(&t, "%s", contact_name(a, lookup[i].account));
	}
	table_print(&t, stdout);
}

int cmd_find(const struct options *o, int argc, char **argv)
{
	struct number_lookup *lookup = xcalloc(DISCOVERY_MAX, sizeof *lookup);
	unsigned n = (unsigned)argc - 1, i, matches = 0;
	struct app a;
	struct err e;
	int rv = APP_OK;

	if (n < 1 || n > DISCOVERY_MAX)
		rv = cli_usage_error("find requires 1 to %d phone numbers", DISCOVERY_MAX);
	for (i = 0; i < n && !rv; i++)
		rv = begin_lookup(&lookup[i], argv[1 + i]);
	if (!rv)
		rv = app_open(&a, o, NULL, NULL);
	if (rv) {
		free(lookup);
		return rv;
	}
	if (find_numbers(&a, lookup, n, &e)) {
		rv = app_fail(o, "find", "%s", e.msg);
	} else {
		for (i = 0; i < n; i++)
			matches += lookup[i].account != 0;
		if (matches || o->json)
			show_results(&a, lookup, n);
		else
			fputs("quipu: no accounts found: the numbers are not registered or "
			      "not discoverable\n",
			      stderr);
		rv = matches ? APP_OK : APP_FAILED;
	}
	free(lookup);
	a.status = rv;
	app_close(&a);
	return a.status;
}

int find_one(const struct options *o, const char *number, uint64_t *account)
{
	struct number_lookup lookup;
	struct app a;
	struct err e;
	int rv = begin_lookup(&lookup, number);

	if (!rv)
		rv = app_open(&a, o, NULL, NULL);
	if (rv)
		return rv;
	if (find_numbers(&a, &lookup, 1, &e))
		rv = app_fail(o, "find", "%s", e.msg);
	else if (!lookup.account)
		rv = app_fail(o, "not-found",
			      "no account found for %s: the number is not registered or not "
			      "discoverable",
			      number);
	*account = lookup.account;
	a.status = rv;
	app_close(&a);
	return a.status;
}
