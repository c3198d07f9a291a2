/* The pieces of quipu-audit's HTML pages. They escape all text except titles and headings. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_HTML_H
#define QUIPU_TOOLS_QUIPU_AUDIT_VERIFY_HTML_H

#include "base/buf.h"

#include <jansson.h>

/* A field of a JSON object, and its CSS class. A list of columns ends with a NULL key. */
struct column {
	const char *heading, *key, *style;
};

/* Starts a page with the `verdict`, `headline` and `summary` of a result, and a list of facts. */
void html_begin(struct buf *out, const json_t *result, const struct column *facts);
void html_end(struct buf *out);
void html_put_table(struct buf *out, const char *title, const struct column *columns,
		    const json_t *rows);
void html_put_element(struct buf *out, const char *tag, const char *text);

#endif
