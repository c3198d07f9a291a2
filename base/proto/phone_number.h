/* International phone numbers (ITU-T E.164). Clients and gateways normalize them with this one
 * function, because discovery finds an account only if both arrive at the same digits. */
#ifndef QUIPU_BASE_PROTO_PHONE_NUMBER_H
#define QUIPU_BASE_PROTO_PHONE_NUMBER_H

#include <stdint.h>

#define PHONE_E164_SIZE 17  /* buffer for a plus sign and 15 digits */
#define PHONE_INPUT_MAX 200 /* bytes of a number as the user wrote it */

struct phone_number {
	char e164[PHONE_E164_SIZE]; /* such as "+46701234567" */
	uint64_t digits;	    /* the same as an integer */
	const char *country;	    /* ISO 3166 code, such as "JM"; static */
	bool mobile_length;	    /* the country has mobile numbers of this length */
};

/* Parses a number that starts with a plus sign, optionally after "tel:". Accepts the decimal digits
 * of any script, ignores punctuation, white space and invisible formatting characters, and removes
 * a national prefix after the country code, as in "+44 (0)7700 900123". Parsing the result again
 * yields the same result.
 *
 * Only the length must be possible, so that ranges newer than the metadata are accepted. Codes
 * without a country, such as those of satellite and premium services, are not. Returns NULL, or a
 * static message that gives the cause. */
const char *phone_number_parse(struct phone_number *number, const char *text);

/* Also accepts a number as it is dialed in the country of `home`, a number in E.164 format: a
 * national one, or an international one after 00 (011 in North America). `home` may be empty. */
const char *phone_number_parse_dialed(struct phone_number *number, const char *text,
				      const char *home);

#endif
