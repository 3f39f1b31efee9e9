"""Twin tests: the same fault on both products, and a comparison of what their clients see."""
