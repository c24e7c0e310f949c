// Only the linker uses this target. SwiftPM needs a header anyway.
int __wrap_open(const char *path, int flags, ...);
