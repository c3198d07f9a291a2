/* Prints the fields of admin responses in quipuctl's tables. */
#include "tools/lib/table.h"
#include "tools/quipuctl/common/fields.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void ctl_add_number_cell(struct table *t, const json_t *o, const char *name)
{
	if (json_object_get(o, name))
		table_cell(t, "%" PRIu64, ctl_uint(o, name));
	else
		table_cell(t, "-");
}

void ctl_add_value_cell(struct table *t, const json_t *v)
{
	if (json_is_integer(v))
		table_cell(t, "%" JSON_INTEGER_FORMAT, json_integer_value(v));
	else if (json_is_real(v))
		table_cell(t, "%g", json_real_value(v));
	else if (json_is_boolean(v))
		table_cell(t, "%s", json_is_true(v) ? "yes" : "no");
	else
		table_cell(t, "%s", json_string_value(v) ? json_string_value(v) : "-");
}

/* Appends one row per field of `o`. Fields of nested objects are named "outer.inner". */
static void add_field_rows(struct table *t, json_t *o, const char *prefix)
{
	const char *name;
	json_t *v;

	json_object_foreach(o, name, v) {
		if (json_is_object(v)) {
			add_field_rows(t, v, name);
			continue;
		}
		if (!*prefix && strcmp(name, "ok") == 0)
			continue;
		table_cell(t, "%s%s%s", prefix, *prefix ? "." : "", name);
		ctl_add_value_cell(t, v);
	}
}

int ctl_show_fields(struct ctl *c, const char *command, const char *inner)
{
	struct table t;
	json_t *o;
	int rv = ctl_call(c, ctl_request(command), &o);

	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "name value");
	add_field_rows(&t, inner ? json_object_get(o, inner) : o, "");
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}
