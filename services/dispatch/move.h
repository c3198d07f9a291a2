/* Connects the services to slot moves (consensus/fsm/slot_fsm.h). */
#ifndef QUIPU_SERVICES_DISPATCH_MOVE_H
#define QUIPU_SERVICES_DISPATCH_MOVE_H

#include "services/service.h"

extern const struct fsm_move_ops services_move_ops;

#endif
