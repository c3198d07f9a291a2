/* find: who of an address book is here.  The server gets blinded numbers, and is asked for
 * buckets of its directory; numbers are compared here. */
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

static int call(struct app *a, const char *method, const char *path, const char *body, json_t **o,
		struct err *e)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	const struct request r = { .method = method,
				   .path = path,
				   .token = a->profile.token,
				   .body = body,
				   .body_len = body ? strlen(body) : 0 };
	unsigned status;

	return once_call(&once, &r, &status, o, e);
}

static int wrong_answer(struct err *e)
{
	return err_set(e, ERR_FORMAT, "the server's answer is not one");
}

/* Tags of all of them. */
static int evaluate(struct app *a, struct found *f, unsigned n, struct err *e)
{
	json_t *list = json_array(), *body = json_pack("{s:o}", "elements", list), *o = NULL;
	struct buf b = BUF_INIT;
	char *text;
	unsigned i;
	int rv;

	for (i = 0; i < n; i++) {
		buf_clear(&b);
		base64url_put(&b, f[i].d.element, OPRF_ELEMENT);
		json_array_append_new(list, json_stringn((const char *)b.data, b.len));
	}
	text = json_dumps(body, JSON_COMPACT);
	rv = call(a, "POST", "/v1/discovery/evaluate", text, &o, e);
	list = json_object_get(o, "elements");
	for (i = 0; i < n && !rv; i++) {
		const json_t *v = json_array_get(list, i);

		buf_clear(&b);
		if (!json_is_string(v) ||
		    !base64url_get(&b, json_string_value(v), json_string_length(v)) ||
		    b.len != OPRF_ELEMENT)
			rv = wrong_answer(e);
		else
			rv = discovery_tag(&f[i].d, b.data, e);
	}
	json_decref(o);
	json_decref(body);
	free(text);
	buf_release(&b);
	return rv;
}

/* One that was fetched: others of the address book may be in it. */
struct bucket {
	struct list link;
	char prefix[DISCOVERY_BITS_MAX + 1];
	struct buf entries;
};

/* The bucket of a number; *bits is how deep they lie, as far as known. */
static int fetch(struct app *a, const struct discovery *d, unsigned *bits, struct bucket *to,
		 struct err *e)
{
	char path[64];
	json_t *o;
	int rv;

	for (;;) {
		json_int_t n;
		const json_t *v;

		discovery_prefix(d, *bits, to->prefix);
		snprintf(path, sizeof path, "/v1/discovery/%s", to->prefix);
		rv = call(a, "GET", path, NULL, &o, e);
		if (rv)
			return rv;
		n = json_integer_value(json_object_get(o, "bits"));
		v = json_object_get(o, "entries");
		if (v &&
		    (n < DISCOVERY_BITS_MIN || n > *bits || !json_is_string(v) ||
		     !base64url_get(&to->entries, json_string_value(v), json_string_length(v))))
			rv = wrong_answer(e);
		else if (!v && (n <= *bits || n > DISCOVERY_BITS_MAX))
			rv = wrong_answer(e);
		json_decref(o);
		if (rv)
			return rv;
		*bits = (unsigned)n;
		if (v) {
			to->prefix[n] = 0;
			return 0;
		}
	}
}

static struct bucket *bucket_of(struct list *buckets, const struct discovery *d)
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

int find_numbers(struct app *a, struct found *f, unsigned n, struct err *e)
{
	unsigned i, bits = DISCOVERY_BITS_MIN;
	struct list buckets;
	int rv = evaluate(a, f, n, e);

	list_init(&buckets);
	for (i = 0; i < n && !rv; i++) {
		struct bucket *b = bucket_of(&buckets, &f[i].d);

		if (!b) {
			b = xcalloc(1, sizeof *b);
			list_append(&buckets, &b->link);
			rv = fetch(a, &f[i].d, &bits, b, e);
		}
		f[i].account = 0;
		if (!rv && discovery_look(&f[i].d, b->entries.data, b->entries.len,
					  &f[i].account) == ERR_FORMAT)
			rv = wrong_answer(e);
	}
	while (!list_empty(&buckets)) {
		struct bucket *b = container_of(buckets.next, struct bucket, link);

		list_remove(&b->link);
		buf_release(&b->entries);
		free(b);
	}
	return rv;
}

/* ---- the command ---------------------------------------------------------- */

static int begin(struct found *f, const char *number)
{
	struct err e;

	return discovery_begin(&f->d, number, &rand_real, &e) ?
		       app_usage("\"%s\": %s", number, e.msg) :
		       APP_OK;
}

static const char *name_of(const struct app *a, uint64_t account)
{
	return account && (profile_knows(&a->profile, account) || account == a->profile.account) ?
		       profile_who(&a->profile, account) :
		       "";
}

static void show(const struct app *a, const struct found *f, unsigned n)
{
	struct table t;
	unsigned i;

	for (i = 0; i < n && a->opt->json; i++)
		view_print_json(stdout,
				json_pack("{s:s,s:s,s:o,s:s}", "event", "number", "number",
					  f[i].d.number, "account",
					  f[i].account ? view_id(f[i].account) : json_null(),
					  "name", name_of(a, f[i].account)));
	if (a->opt->json)
		return;
	table_init(&t, "number account name");
	for (i = 0; i < n; i++) {
		if (!f[i].account)
			continue;
		table_cell(&t, "%s", f[i].d.number);
		table_cell(&t, "%016" PRIx64, f[i].account);
		table_cell(&t, "%s", name_of(a, f[i].account));
	}
	table_print(&t, stdout);
}

int cmd_find(const struct options *o, int argc, char **argv)
{
	struct found *f = xcalloc(DISCOVERY_MAX, sizeof *f);
	unsigned n = (unsigned)argc - 1, i, here = 0;
	struct app a;
	struct err e;
	int rv = APP_OK;

	if (n < 1 || n > DISCOVERY_MAX)
		rv = app_usage("find takes 1 to %d phone numbers", DISCOVERY_MAX);
	for (i = 0; i < n && !rv; i++)
		rv = begin(&f[i], argv[1 + i]);
	if (!rv)
		rv = app_open(&a, o, NULL, NULL);
	if (rv) {
		free(f);
		return rv;
	}
	if (find_numbers(&a, f, n, &e)) {
		rv = app_fail(o, "find", "%s", e.msg);
	} else {
		for (i = 0; i < n; i++)
			here += f[i].account != 0;
		if (here || o->json)
			show(&a, f, n);
		else
			fputs("quipu: nobody who wants to be found\n", stderr);
		rv = here ? APP_OK : APP_FAILED;
	}
	free(f);
	a.status = rv;
	app_close(&a);
	return a.status;
}

int find_one(const struct options *o, const char *number, uint64_t *account)
{
	struct found f;
	struct app a;
	struct err e;
	int rv = begin(&f, number);

	if (!rv)
		rv = app_open(&a, o, NULL, NULL);
	if (rv)
		return rv;
	if (find_numbers(&a, &f, 1, &e))
		rv = app_fail(o, "find", "%s", e.msg);
	else if (!f.account)
		rv = app_fail(o, "not-found", "nobody with %s wants to be found", number);
	*account = f.account;
	a.status = rv;
	app_close(&a);
	return a.status;
}
