/* The registration lock PIN, which is required to re-register the account's phone number. The
 * server receives only a key derived from the PIN. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_PIN_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_PIN_H

#include "tools/quipu/app.h"

#include <jansson.h>

#define PIN_MIN 4
#define PIN_MAX 64

/* Reads a PIN from --pin-file if given, and otherwise from stdin. On a terminal it displays
 * `prompt` and disables echo. Prints any error and returns an APP_* exit status. */
int pin_read(const struct options *o, const char *prompt, char pin[PIN_MAX + 1]);

/* Derives the value of the "lock" request field from the PIN with Argon2id. Returns a new JSON
 * string, or NULL with *e set. */
json_t *pin_derive_lock(const char *pin, const uint8_t salt[16], struct err *e);

#endif
