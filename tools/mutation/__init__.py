"""`make mutation`: do the fast tests notice a small change in code that guards keys and guesses?"""
