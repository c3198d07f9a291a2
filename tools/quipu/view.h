/* Formats messages as text for users and as JSON for scripts. Text from other users is escaped,
 * so that it cannot inject terminal control sequences. */
#ifndef QUIPU_TOOLS_QUIPU_VIEW_H
#define QUIPU_TOOLS_QUIPU_VIEW_H

#include "tools/quipu/message_history.h"

#include <jansson.h>
#include <stdio.h>

/* Formats a Unix time in the local time zone: "14:03" for today, "Mon 14:03" for the last six
 * days, and otherwise with the full date. */
void view_time(char out[24], uint64_t ms);

/* Returns true if `m` is a pending message request from an account that is not a contact. */
bool view_is_request(const struct profile *p, const struct msg *m);

/* Prints a message as "14:03 bob: hello". */
void view_line(FILE *f, const struct profile *p, const struct msg *m);

/* Print a group change as "14:03 in trip: ann made bob an admin", or as JSON. */
void view_change(FILE *f, const struct profile *p, const struct groupchange *c, uint64_t time_ms);
void view_change_json(FILE *f, const struct profile *p, const struct groupchange *c,
		      uint64_t time_ms);

/* Formats a size, for example "2.3 MiB". */
void view_size(char out[16], uint64_t bytes);

/* Appends the escaped name of an attachment to `b` and NUL-terminates it. */
void view_file_name(struct buf *b, const struct attachment *a);

/* Replaces the content of `b` with a NUL-terminated, one-line preview of the message. */
void view_excerpt(struct buf *b, const struct msg *m);

/* Prints a message as one line of JSON. */
void view_json(FILE *f, const struct profile *p, const char *event, const struct msg *m);

/* Adds a body to `o`: as "text" if it is valid UTF-8, and otherwise as "body64" in base64url. */
void view_body(json_t *o, const void *p, size_t n);

/* Returns a new JSON string with an account or group ID in hex. */
json_t *view_id(uint64_t account);

/* Formats a message ID in hex. */
void view_mid(char out[33], const uint8_t mid[16]);

/* Converts a record to a message. m->body points into the record and is not NUL-terminated.
 * m->files is valid until the next call. */
void msg_from_record(struct msg *m, const struct client_record *r);

/* Prints `o` on one line and flushes the stream. Takes ownership of `o`. */
void view_print_json(FILE *f, json_t *o);

#endif
