/* Times as text: RFC 3339, and the dates of HTTP. */
#ifndef QUIPU_BASE_TIMESTAMP_H
#define QUIPU_BASE_TIMESTAMP_H

#include <stdint.h>

#define TIMESTAMP_SIZE 32

/* Parses a time such as "2026-03-01T12:00:00.5+02:00". The parts after the date are optional, and
 * the default zone is UTC. The result is at least 1. Returns false if the text is malformed. */
bool timestamp_parse(const char *text, uint64_t *unix_ms);

/* Formats a time in UTC, in whole seconds. Returns `out`. */
char *timestamp_format(char out[TIMESTAMP_SIZE], uint64_t unix_ms);

/* The same as an HTTP date (RFC 9110, section 5.6.7). */
char *timestamp_format_http(char out[TIMESTAMP_SIZE], uint64_t unix_ms);

#endif
