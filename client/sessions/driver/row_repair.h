/* Loads a device's key store, and recovers from corrupt rows. */
#ifndef QUIPU_CLIENT_SESSIONS_DRIVER_ROW_REPAIR_H
#define QUIPU_CLIENT_SESSIONS_DRIVER_ROW_REPAIR_H

#include "client/sessions/manager_impl.h"

/* Fills m->rows with the intact rows, and restores or discards the others. Returns ERR_CHECKSUM,
 * without changing the store, if the device's identity cannot be decrypted. */
int sessions_load_rows(struct session_manager *m, struct err *e);

#endif
