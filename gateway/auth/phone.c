/* Parses phone numbers and validates them against country.tbl. */
#include "gateway/auth/phone.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct country {
	const char *prefix, *name;
	uint8_t min_digits, max_digits;
} countries[] = {
#define X(prefix, name, min, max) { prefix, name, min, max },
#include "gateway/auth/country.tbl"
#undef X
};

static const struct country *find_country(const char *digits)
{
	const struct country *best = NULL;
	size_t i, n, len = 0;

	for (i = 0; i < sizeof countries / sizeof countries[0]; i++) {
		n = strlen(countries[i].prefix);
		if (n > len && strncmp(digits, countries[i].prefix, n) == 0) {
			best = &countries[i];
			len = n;
		}
	}
	return best;
}

bool phone_from_digits(struct phone *p, uint64_t digits)
{
	const struct country *c;
	char text[PHONE_MAX];
	size_t n;

	phone_format(digits, text);
	c = find_country(text + 1);
	n = strlen(text + 1);
	if (!c || n < c->min_digits || n > c->max_digits)
		return false;
	p->digits = digits;
	p->prefix = c->prefix;
	p->country = c->name;
	return true;
}

bool phone_parse(struct phone *p, const char *text, const char **reason)
{
	uint64_t digits = 0;
	unsigned n = 0;

	*reason = "the phone number must begin with + and a country code";
	if (*text++ != '+' || *text < '1' || *text > '9')
		return false;
	for (; *text; text++) {
		if (*text >= '0' && *text <= '9') {
			digits = digits * 10 + (uint64_t)(*text - '0');
			if (++n > 15)
				break;
		} else if (!strchr(" -.()", *text)) {
			break;
		}
	}
	*reason = "the phone number must consist of at most 15 digits";
	if (*text)
		return false;
	*reason = "the phone number has an unknown country code or an invalid length";
	return phone_from_digits(p, digits);
}

void phone_format(uint64_t digits, char out[PHONE_MAX])
{
	snprintf(out, PHONE_MAX, "+%" PRIu64, digits);
}
