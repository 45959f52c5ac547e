"""An operator who knows nothing but the printed advice, and the checks of where that leads."""
