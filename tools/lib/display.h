/* Text on a terminal: escaping untrusted text, and measuring the result in columns. The unit of
 * measuring is the grapheme cluster (Unicode Standard Annex #29), so accents take no column of
 * their own, and an emoji sequence takes two. An invalid byte counts as one column. */
#ifndef QUIPU_TOOLS_LIB_DISPLAY_H
#define QUIPU_TOOLS_LIB_DISPLAY_H

#include "base/buf.h"

#include <stddef.h>

/* Appends untrusted text to `b`, escaping invalid UTF-8, control characters, bidirectional
 * overrides and unmatched terminators as \xNN. Direction isolates and embeddings are kept, and
 * closed at the end of each line, so that they cannot affect other output.
 *
 * With `multiline`, tabs and line ends (LF or CRLF) are kept and the next line is indented, so
 * that one message cannot imitate several. Otherwise a tab becomes a space. The result is
 * NUL-terminated, but b->len excludes the NUL. */
void plain_printable(struct buf *b, const void *p, size_t n, bool multiline);

/* Returns the length in bytes of the first grapheme cluster, which is 0 only if n is 0, and sets
 * *width to its columns. */
size_t display_next(const char *text, size_t n, size_t *width);

/* Returns the number of columns that n bytes of text occupy. */
size_t display_width(const char *text, size_t n);

/* Returns the length in bytes of the longest prefix that fits in `columns`. */
size_t display_prefix(const char *text, size_t n, size_t columns);

/* A callback for json_dump_callback() that writes to the FILE `file`. Characters that could control
 * a terminal become JSON escapes, so the decoded values do not change. Returns 0. */
int display_write_json(const char *text, size_t size, void *file);

#endif
