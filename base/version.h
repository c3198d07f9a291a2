/* The release version, which every program prints for --version. */
#ifndef QUIPU_BASE_VERSION_H
#define QUIPU_BASE_VERSION_H

#define QUIPU_VERSION "0.1.0"

#endif
