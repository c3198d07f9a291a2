/* Buffers the cells of a text table and prints them in aligned columns. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/lib/display.h"
#include "tools/lib/table.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

static void append_cell(struct table *t, char *text)
{
	ARRAY_MAKE_ROOM(t->cell, t->n, t->cap, 64);
	t->cell[t->n++] = text;
}

void table_init(struct table *t, const char *headings)
{
	memset(t, 0, sizeof *t);
	while (*headings) {
		size_t n = strcspn(headings, " ");

		AN(t->columns < TABLE_COLUMNS_MAX);
		append_cell(t, xasprintf("%.*s", (int)n, headings));
		t->columns++;
		headings += n + strspn(headings + n, " ");
	}
}

void table_cell(struct table *t, const char *fmt, ...)
{
	char *text;
	va_list ap;

	va_start(ap, fmt);
	if (vasprintf(&text, fmt, ap) < 0) /* style: alloc, fails below */
		WRONG("vasprintf");
	va_end(ap);
	append_cell(t, text);
}

static unsigned cell_width(const char *s)
{
	return (unsigned)display_width(s, strlen(s));
}

static bool is_number(const char *s)
{
	size_t n = strspn(s, "0123456789.");

	return n > 0 && (s[n] == 0 || s[n] == ' ');
}

void table_drop(struct table *t)
{
	while (t->n)
		free(t->cell[--t->n]);
	free(t->cell);
	memset(t, 0, sizeof *t);
}

void table_print(struct table *t, FILE *f)
{
	unsigned widths[TABLE_COLUMNS_MAX] = { 0 };
	bool right[TABLE_COLUMNS_MAX];
	size_t i;

	AZ(t->n % t->columns);
	for (i = 0; i < t->n; i++) {
		unsigned c = (unsigned)(i % t->columns), w = cell_width(t->cell[i]);

		if (w > widths[c])
			widths[c] = w;
		if (i < t->columns)
			right[c] = t->n > t->columns;
		else
			right[c] = right[c] && is_number(t->cell[i]);
	}
	for (i = 0; i < t->n; i++) {
		unsigned c = (unsigned)(i % t->columns);
		int pad = (int)(widths[c] - cell_width(t->cell[i]));
		bool last = c + 1 == t->columns;

		fprintf(f, "%*s%s%*s%s", right[c] ? pad : 0, "", t->cell[i],
			right[c] || last ? 0 : pad, "", last ? "\n" : "  ");
	}
	table_drop(t);
}
