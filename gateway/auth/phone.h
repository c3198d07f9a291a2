/* International phone numbers (ITU-T E.164): a plus sign and at most 15 digits, starting with
 * the country code. country.tbl lists the supported prefixes and lengths. */
#ifndef QUIPU_GATEWAY_AUTH_PHONE_H
#define QUIPU_GATEWAY_AUTH_PHONE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PHONE_MAX 24 /* buffer size for a formatted number */

struct phone {
	uint64_t digits;     /* the number as an integer; it has no leading zero */
	const char *prefix;  /* key of the per-country rate limit, such as "1876" */
	const char *country; /* ISO 3166 code, such as "JM" */
};

/* Parses a number, ignoring spaces, hyphens, dots and parentheses. Returns false and sets
 * *reason to a static message if the syntax, prefix or length is invalid. */
bool phone_parse(struct phone *p, const char *text, const char **reason);

/* Like phone_parse(), for a number given as an integer. */
bool phone_from_digits(struct phone *p, uint64_t digits);

/* Formats a number as in "+46701234567". */
void phone_format(uint64_t digits, char out[PHONE_MAX]);

#endif
