/* Prints the fields of admin responses in quipuctl's tables. */
#ifndef QUIPU_TOOLS_QUIPUCTL_COMMON_FIELDS_H
#define QUIPU_TOOLS_QUIPUCTL_COMMON_FIELDS_H

#include "tools/lib/table.h"
#include "tools/quipuctl/common/ctl.h"

/* Appends a cell with the number `name` of the JSON object `o`, or "-" if it is missing. */
void ctl_add_number_cell(struct table *t, const json_t *o, const char *name);

/* Appends a cell with a JSON scalar: a number, "yes" or "no", a string, or "-" for NULL. */
void ctl_add_value_cell(struct table *t, const json_t *value);

/* Sends a request without arguments, and prints one row for each field of the response, or of its
 * member `inner` unless that is NULL. Returns the exit status. */
int ctl_show_fields(struct ctl *c, const char *command, const char *inner);

#endif
