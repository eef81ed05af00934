/* last_words.c for libevs. */
#define EVS
#include "last_words.c"
