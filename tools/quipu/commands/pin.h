/* The PIN of the registration lock: whoever registers the account's number anew must know
 * it (docs/reference/protocol.md, "Registration").  It never leaves this program. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_PIN_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_PIN_H

#include "tools/quipu/app.h"

#include <jansson.h>

#define PIN_MIN 4
#define PIN_MAX 64

/* Of --pin-file, else typed unseen at a terminal, else the next line of stdin.  APP_OK, or
 * said why not. */
int pin_read(const struct options *o, const char *question, char pin[PIN_MAX + 1]);
/* What the server is told instead, as "lock"; NULL and *e. */
json_t *pin_lock(const char *pin, const uint8_t salt[16], struct err *e);

#endif
