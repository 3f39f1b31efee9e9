"""The image's server with the mounts and variables of a container, but without a runtime."""
