"""Client libraries on the ensemble of `quorate setup`, with the code and options of connecting.md."""
