/* Both sides of linking a device (client/e2ee/account/linking.h). */
#ifndef QUIPU_TESTS_LIB_LINK_EXCHANGE_H
#define QUIPU_TESTS_LIB_LINK_EXCHANGE_H

#include "client/e2ee/account/linking.h"

struct link_exchange {
	struct linking_channel device, primary;
	uint8_t seed[LINKING_KEM_SEED];
	struct sign_key ik, aik;
	struct linking_grant grant;
};

/* Generates the keys, the code and a valid grant. The primary device has scanned the code and
 * called linking_connect(), but has sent nothing. */
void link_exchange_init(struct link_exchange *x, struct rand *r);

#endif
