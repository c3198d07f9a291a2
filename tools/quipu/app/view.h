/* Formats the terminal client's messages as text for users and as JSON for scripts. Text from other
 * users is escaped, so that it cannot inject terminal control sequences. */
#ifndef QUIPU_TOOLS_QUIPU_APP_VIEW_H
#define QUIPU_TOOLS_QUIPU_APP_VIEW_H

#include "base/buf.h"
#include "client/quipu_json.h"
#include "tools/quipu/app/app.h"

#include <jansson.h>
#include <stdio.h>

/* ---- Text ---- */

/* Appends untrusted text to `b` with plain_printable(), and returns the content of `b`. */
const char *view_escape(struct buf *b, const char *text, size_t n, bool multiline);

/* The results of the next five functions are valid during the next seven calls of any of them. */

/* Escapes one line of untrusted text. */
const char *view_safe(const char *text);
/* Returns the escaped name of a contact or group. Without --json, an account that has only a
 * profile name is "~NAME (ID)". That is not a valid argument, so suggest quipu_name() instead. */
const char *view_name(struct app *a, uint64_t id);
/* Quotes a word of a suggested command for the shell, if that is necessary. */
const char *view_quote(const char *word);
/* Formats a Unix time in the local time zone: "14:03" for today, "Mon 14:03" for the last six
 * days, and otherwise with the full date. */
const char *view_time(uint64_t ms);
/* Formats a size, for example "2.3 MiB". */
const char *view_size(uint64_t bytes);

/* Returns true if stdout is a terminal that understands control sequences. */
bool view_is_terminal(void);

/* Appends a one-line preview of a message to `b`, and returns the content of `b` as a string. */
const char *view_excerpt(struct app *a, struct buf *b, const struct quipu_message *m);

/* Appends an outgoing message as "14:03 to bob: hello", and returns the content of `b`. */
const char *view_outgoing(struct app *a, struct buf *b, const struct quipu_message *m);

/* Appends a message as "bob: hello", and returns the content of `b`. */
const char *view_line(struct app *a, struct buf *b, const struct quipu_message *m);

/* Prints a message as "14:03 bob: hello", or with --json as an event of the given name. A
 * notice is always the event "notice", so that no script mistakes it for a message to answer. */
void view_message(struct app *a, const char *event, const struct quipu_message *m);

/* Returns true if this device queued the message. */
bool view_is_local(struct app *a, const struct quipu_message *m);

/* The rules of a group. `name` is the action in `quipu group rules`. */
#define VIEW_RULES 4
extern const struct view_rule {
	enum quipu_rule bit;
	const char *name, *text;
} view_rules[VIEW_RULES];

/* Appends a sentence such as "ann made bob an admin", and returns the content of `b`. */
const char *view_change(struct app *a, struct buf *b, const struct quipu_message *m);

/* ---- JSON (view_json.c) ---- */

/* Returns a new string, which is escaped if `text` is not UTF-8. */
json_t *view_string(const char *text);
/* Returns a new string with an account or group ID in hex. */
json_t *view_id(uint64_t id);
/* Returns a new string with n bytes, at most 32, in hex. */
json_t *view_hex(const uint8_t *bytes, size_t n);

/* Prints an object on one line, after a field "event", and flushes stdout. view_print_event()
 * takes ownership of `fields`. view_event() takes the arguments of json_pack(). */
void view_print_event(const char *event, json_t *fields);
#define view_event(event, ...) view_print_event(event, json_pack(__VA_ARGS__))

/* Adds the field "cursor" to the events that are printed until it is set to 0 again. */
void view_set_cursor(uint64_t cursor);

/* Returns a new object for a result of client/quipu_json.h, and frees that result. */
json_t *view_parse(char *json);
/* Adds the name of an account or group to an object, and returns the object. */
json_t *view_add_name(struct app *a, json_t *o, const char *field, uint64_t id);
/* Returns a new object for a message, with the names of its author and its conversation. */
json_t *view_message_json(struct app *a, const struct quipu_message *m);
/* Prints an event of the library. Its type becomes the field "event". */
void view_library_event(struct app *a, const struct quipu_event *ev);

#endif
